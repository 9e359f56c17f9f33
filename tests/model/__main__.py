"""`make model`: checks the models with spin, and then each of them without each guard."""

import sys
from concurrent.futures import ThreadPoolExecutor
from shutil import which

from tests.model.search import MODELS, guards_of, judge


def main() -> int:
    for program in ("spin", "gcc"):
        if which(program) is None:
            sys.exit(f"make model needs {program}. On Debian or Ubuntu: apt-get install {program}")
    runs = [(model, None) for model in MODELS]
    runs += [(model, guard) for model in MODELS for guard in guards_of(model)]
    failed = 0
    with ThreadPoolExecutor(2) as pool:
        for is_right, line in pool.map(lambda run: judge(*run), runs):
            failed += not is_right
            sys.stdout.write(f"{'ok' if is_right else 'FAILED':7}{line}\n")
            sys.stdout.flush()
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
