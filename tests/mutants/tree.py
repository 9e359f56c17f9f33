"""Find test names by parsing the files, without importing them."""

import ast
from pathlib import Path


def unknown_tests(root: Path, tests: list[str]) -> list[str]:
    """Return the node ids whose file, function or class does not exist, ignoring parameters."""
    known: dict[str, set[str]] = {}
    unknown = []
    for test in tests:
        file, _, name = test.partition("::")
        if file not in known:
            known[file] = _names(root, root / file)
        if name.partition("[")[0].partition("::")[0] not in known[file]:
            unknown.append(test)
    return unknown


def _names(root: Path, file: Path) -> set[str]:
    """Functions of a file as pytest names them, and hypothesis' machines (`TestX = Y.TestCase`)."""
    if not file.is_file():
        return set()
    names = set()
    for node in ast.parse(file.read_text()).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.add(node.name)
        elif isinstance(node, ast.ImportFrom) and node.names[0].name == "*":  # shared tests
            names |= _names(root, root / f"{node.module.replace('.', '/')}.py")
        elif isinstance(node, ast.Assign):
            names |= {target.id for target in node.targets if isinstance(target, ast.Name)}
    return names
