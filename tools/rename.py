"""Change the version or the owner in all tracked files: `make version` and `make owner`.

Each name is replaced only in its known contexts, because the same text also stands for other
packages' versions and for earlier releases. The API group `parti.dev` never changes.
"""

import argparse
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from parti_common.version import VERSION
from tools.release import OWNER, ROOT, semver

STEP_S = 300
_NUMBER = "(0|[1-9][0-9]*)"
_VERSION = re.compile(rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(\.dev{_NUMBER})?")
_OWNER = re.compile(r"[A-Za-z0-9]+(-[A-Za-z0-9]+)*")  # as GitHub allows
_RECORDS = re.compile(r"tests/surface/.*\.txt|tests/released/stored/.*")  # of earlier releases
# For each pattern of paths, what stands before the version.
_BEFORE_VERSION = {
    r"pyproject\.toml": r'^version = "',
    r"common/parti_common/version\.py": r'^VERSION = "',
    r"charts/parti/Chart\.yaml": r"^appVersion: ",
    r"manifests/.*": r"app\.kubernetes\.io/version: ",
    r".*": r"\bparti-[a-z{},]+:",  # the tag of an image
}
_BEFORE_SEMVER = {
    r"charts/parti/Chart\.yaml": r"^version: ",
    r"sdk/typescript/package(-lock)?\.json": r'"name": "parti",\s+"version": "',
}


def with_version(path: str, text: str, old: str, new: str) -> str:
    """Return a file's text with the version `new` in the place of `old`."""
    if path == "CHANGELOG.md":
        return _with_section(text, new)
    for contexts, spelled in ((_BEFORE_VERSION, str), (_BEFORE_SEMVER, semver)):
        for paths, before in contexts.items():
            if spelled(old) in text and re.fullmatch(paths, path):
                whole = rf"(?m)({before}){re.escape(spelled(old))}(?![.-]?\w)"
                text = re.sub(whole, rf"\g<1>{spelled(new)}", text)
    if path == "charts/parti/Chart.yaml":
        text = re.sub(r'(?<=/prerelease: ")\w+', str(".dev" in new).lower(), text)
    return text


def _with_section(changelog: str, version: str) -> str:
    """Return the changelog with a newest section for the version. A release gets today's date."""
    number, is_development, _ = version.partition(".dev")
    if f"\n## {number}\n" in changelog:
        sys.exit(f"CHANGELOG.md says that {number} is released; choose a later version")
    released = f"\n\nReleased on {datetime.now(UTC).date()}."
    heading = f"## {number}{', unreleased' if is_development else released}\n\n"
    newest = r"(?m)^## [\d.]+, unreleased\n\n|^(?=## \d)"
    return re.sub(newest, heading, changelog, count=1)


def with_owner(text: str, old: str, new: str) -> str:
    """Return a text with the owner `new` in the names of images, modules and the repository.

    The `go_package` of the protocol files stays. Nothing is fetched from it, and generated code
    embeds it with its length.
    """
    text = re.sub(rf"(?<=ghcr\.io/){old.lower()}(?![\w-])", new.lower(), text)
    return re.sub(rf"(?<=github\.com/){old}(?=/parti\b(?!/proto/))", new, text)


def rewrite(change: Callable[[str, str], str]) -> list[str]:
    """Apply a change to each tracked text file, and return the paths of those that differ.

    Nothing is written before all are changed, so that a refusal leaves the files as they were.
    """
    listed = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True, timeout=STEP_S)
    changed = {}
    for path in listed.split("\0"):
        if (ROOT / path).is_file() and not _RECORDS.fullmatch(path):
            old = (ROOT / path).read_bytes().decode(errors="surrogateescape")
            if (new := change(path, old)) != old:
                changed[path] = new
    for path, text in changed.items():
        (ROOT / path).write_bytes(text.encode(errors="surrogateescape"))
    return list(changed)


def set_version(version: str) -> list[str]:
    """Set the version, and return the changed files."""
    if not _VERSION.fullmatch(version):
        sys.exit(f"a version looks like 1.2.3 or 1.2.3.dev0, not {version!r}")
    return [] if version == VERSION else rewrite(partial(with_version, old=VERSION, new=version))


def set_owner(owner: str) -> list[str]:
    """Set the owner, and return the changed files."""
    if not _OWNER.fullmatch(owner):
        sys.exit(f"an owner is the name of a user or organization on GitHub, not {owner!r}")
    if not shutil.which("gofmt"):
        sys.exit("gofmt is not installed; it comes with Go, and sorts the renamed imports")
    changed = rewrite(lambda _, text: with_owner(text, OWNER, owner))
    formatters = {".go": ["gofmt", "-w"], ".py": [sys.executable, "-m", "ruff", "format", "-q"]}
    for suffix, command in formatters.items():
        if paths := [path for path in changed if Path(path).suffix == suffix]:
            subprocess.run([*command, *paths], cwd=ROOT, check=True, timeout=STEP_S)
    return changed


def main() -> None:
    commands = {"version": set_version, "owner": set_owner}
    parser = argparse.ArgumentParser(prog="python -m tools.rename", description=__doc__)
    parser.add_argument("what", choices=commands)
    parser.add_argument("name")
    given = parser.parse_args()
    print(f"Changed {len(commands[given.what](given.name))} files. Review and commit them.")


if __name__ == "__main__":
    main()
