"""The histories with known verdicts, one test per file."""

import os
from pathlib import Path

import pytest

from tests.lincheck.files import VERDICTS_NAME, history_files, judge_file, read_verdicts
from tests.support.optional import cannot

_ROOT = Path(__file__).resolve().parents[2]
_GIVEN = Path(os.environ.get("PARTI_HISTORIES", _ROOT / "../shared/linearizability-histories"))
_FILES = history_files([_GIVEN]) if _GIVEN.is_dir() else []


def test_every_history_given_is_judged() -> None:
    if not _FILES:
        text = f"no histories at {_GIVEN} (set PARTI_HISTORIES)"
        cannot(text, demanded_by="PARTI_PUBLIC_DATA_REQUIRED")
    names = [name for name, _ in read_verdicts((_GIVEN / VERDICTS_NAME).read_text())]
    assert sorted(file.relative_to(_GIVEN).as_posix() for file in _FILES) == sorted(names)
    assert len(names) >= 75


@pytest.mark.slow_cases
@pytest.mark.parametrize("path", _FILES, ids=[str(path.relative_to(_GIVEN)) for path in _FILES])
def test_verdict(path: Path) -> None:
    result = judge_file(path)
    assert result.passed, f"{result.line()}\n{result.story}"
