"""Every file and name that ARCHITECTURE.md and the internal pages mention exists."""

import ast
import re
import subprocess
from collections.abc import Iterator
from functools import cache

import pytest

from tests.manual.pages import CODE_PAGES, DOCS, ROOT, words
from tests.support.layout import SOURCE_FOLDERS

_PATH = re.compile(r"([\w.-]*/[\w./-]*|\w+\.(?:py|toml))(?::([\w.]+))?")
_MODULE = re.compile(r"parti\w*(\.\w+)*")
_NAME = re.compile(r"[A-Za-z_][\w.]*")
_NOT_DEFINITIONS = {"sidecar.env", "on_assigned", "on_revoked"}  # a CRD field, and arguments
_SOURCE_PATH = re.compile(r"\S+\.py(:\S+)?|(tests|tools|parti_\w+)/\S*")
_EXAMPLE_FILES = {"shop_v1.py"}  # of an application


@cache
def _files() -> list[str]:
    listed = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True, timeout=60)
    return [f"/{name}" for name in listed.splitlines()]


def _definitions(body: list[ast.stmt]) -> Iterator[str]:
    """Yield the names that these statements define; a member also with its class."""
    for node in body:
        if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            yield node.name
        if isinstance(node, ast.ClassDef):
            for member in _definitions(node.body):
                yield from (member, f"{node.name}.{member}")
        if isinstance(node, ast.Assign | ast.AnnAssign):
            yield ast.unparse(node.targets[0] if isinstance(node, ast.Assign) else node.target)


@cache
def _text_of(file: str) -> bytes:
    return (ROOT / file[1:]).read_bytes()


@cache
def _defined_in(file: str) -> set[str]:
    return set(_definitions(ast.parse(_text_of(file)).body))


def _is_defined(name: str) -> bool:
    sources = tuple(f"/{folder}/" for folder in SOURCE_FOLDERS)
    files = (file for file in _files() if file.startswith(sources) and file.endswith(".py"))
    word = name.rpartition(".")[2].encode()  # searching a file is far quicker than parsing it
    return any(word in _text_of(file) and name in _defined_in(file) for file in files)


def _wrong_path(path: str, name: str | None) -> str:
    if any(f"/{path.rstrip('/')}/" in file for file in _files()):
        return ""
    found = [file for file in _files() if file.endswith(f"/{path}")]
    if not path.startswith("tests/"):  # the tests mirror the source's folders
        found = [file for file in found if not file.startswith("/tests/")]
    if f"/{path}" in found:
        found = [f"/{path}"]
    if len(found) != 1 and (not found or "/" in path):
        return f"{len(found)} files match {path}"
    return "" if name is None or name in _defined_in(found[0]) else f"{path} has no {name}"


def complaint(word: str) -> str:
    """Return what is missing for a text between backticks, or "" if nothing is."""
    if match := _PATH.fullmatch(word):
        return _wrong_path(match[1], match[2])
    if _MODULE.fullmatch(word):
        path = word.replace(".", "/")
        return _wrong_path(path, None) and _wrong_path(f"{path}.py", None)
    if _NAME.fullmatch(word) and word not in _NOT_DEFINITIONS and not _is_defined(word):
        return f"nothing defines {word}"
    return ""


@pytest.mark.slow
def test_every_file_and_name_of_the_page_exists() -> None:
    mentioned = {word for page in CODE_PAGES for word in words(page)}
    assert any(".py:" in word for word in mentioned)
    assert sorted(filter(None, map(complaint, mentioned))) == []


@pytest.mark.slow
def test_every_source_file_and_definition_of_an_internal_page_exists() -> None:
    """Only paths count here, because these pages also name SQL columns, conditions and programs."""
    mentioned = {word for page in DOCS.glob("internals/**/*.md") for word in words(page)}
    paths = set(filter(_SOURCE_PATH.fullmatch, mentioned - _EXAMPLE_FILES))
    assert any(".py:" in path for path in paths)
    assert sorted(filter(None, map(complaint, paths))) == []


@pytest.mark.slow
def test_every_class_in_the_drawings_exists() -> None:
    text = "".join(page.read_text() for page in CODE_PAGES)
    drawings = "".join(re.findall(r"```text\n(.*?)```", text, re.DOTALL))
    names = set(re.findall(r"\b[A-Z][a-z]+(?:[A-Z][a-z]+)*(?:\.\w*[a-z]\b)?\b", drawings))
    assert "Driver.settle" in names
    assert sorted(filter(None, map(complaint, names - {"Raft", "None"}))) == []


@pytest.mark.parametrize(
    ("word", "expected"),
    [
        ("parti_shard/owner/door.py", "0 files"),
        ("owner/gate.py:Gate", "2 files"),
        ("parti_shard/owner/gate.py:Gate.open", "has no Gate.open"),
        ("parti_shard/owner/gate.py:Router", "has no Router"),
        ("parti_shard/cellar/", "0 files"),
        ("parti.entities._cellar", "0 files"),
        ("Router.take_all", "nothing defines"),
    ],
)
def test_a_stale_or_ambiguous_mention_is_noticed(word: str, expected: str) -> None:
    assert expected in complaint(word)
