"""A mutant: a line of the product, its replacement, and the tests that must detect the change.

The line is identified by file, function and text. So a mutant survives edits elsewhere in the file,
and is rejected as soon as the line itself changes.
"""

import ast
from dataclasses import dataclass
from pathlib import Path

from tests.support.layout import source_path


class StaleMutantError(Exception):
    """The line to change does not occur exactly once; the mutant must be updated."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """A one-line change. `file` begins with its package; `inside` names a function or class.

    `old` and `new` have no indentation. `bugs` holds numbers from raft-bugs.md, and is empty for
    rules specific to parti. In a file of SQL, `inside` is empty.
    """

    name: str
    breaks: str
    file: str
    inside: str
    old: str
    new: str
    killers: tuple[str, ...]
    bugs: tuple[int, ...] = ()
    fast: bool = False

    @property
    def path(self) -> Path:
        """The file to change, relative to the root of the tree."""
        return source_path(self.file)

    def applied(self, source: str) -> str:
        """The source with the line changed. Raises StaleMutantError."""
        lines = source.splitlines(keepends=True)
        first, last = _extent(source, self.inside, self.file)
        found = [at for at in range(first, last) if lines[at].strip() == self.old]
        if len(found) != 1:
            raise StaleMutantError(
                f"{self.name}: {self.file}, {self.inside}: {len(found)} lines are {self.old!r}"
            )
        line = lines[found[0]]
        lines[found[0]] = line.replace(self.old, self.new)
        return "".join(lines)


def _extent(source: str, qualified: str, file: str) -> tuple[int, int]:
    """Return the 0-based line range of a function or class; for no name, of the whole file."""
    if not qualified:
        return 0, len(source.splitlines())
    node: ast.AST = ast.parse(source)
    for name in qualified.split("."):
        node = _child(node, name, file)
    assert isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
    assert node.end_lineno is not None
    return node.lineno - 1, node.end_lineno


def _child(node: ast.AST, name: str, file: str) -> ast.AST:
    kinds = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef
    for child in ast.iter_child_nodes(node):
        if isinstance(child, kinds) and child.name == name:
            return child
    raise StaleMutantError(f"{file} has no {name}")
