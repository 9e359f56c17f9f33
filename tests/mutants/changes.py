"""Chooses the mutants whose function or detecting tests differ between two trees."""

import ast
from collections.abc import Iterable, Sequence
from functools import cache
from pathlib import Path

from tests.mutants.mutant import Mutant


def affected(mutants: Iterable[Mutant], before: Path, now: Path) -> list[Mutant]:
    """Return the mutants that a change could have let survive, in the order of the table."""
    return [mutant for mutant in mutants if _parts(mutant, before) != _parts(mutant, now)]


def _parts(mutant: Mutant, root: Path) -> list[str]:
    parts = [_code(root / mutant.path, mutant.inside.split(".") if mutant.inside else ())]
    for test in mutant.killers:
        file, *names = test.partition("[")[0].split("::")
        parts.append(_code(root / file, names))
    return parts


def _code(path: Path, names: Sequence[str]) -> str:
    """Return a definition's or a file's code, without comments, layout and the file's imports."""
    if not path.is_file():
        return ""
    if path.suffix != ".py":
        return path.read_text()
    found = _statements(path)
    for depth, name in enumerate(names):
        inner = [each for outer in found for each in outer.body] if depth else found
        found = [each for each in inner if getattr(each, "name", None) == name]
    return "\n".join(map(ast.dump, found))


@cache
def _statements(path: Path) -> list[ast.stmt]:
    body = ast.parse(path.read_text()).body
    return [each for each in body if not isinstance(each, ast.Import | ast.ImportFrom)]
