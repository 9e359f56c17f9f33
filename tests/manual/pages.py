"""The pages of the manual, and the code on them."""

import ast
import re
import shlex
import textwrap
from functools import cache
from itertools import groupby
from pathlib import Path

from tests.support.layout import SOURCE_FOLDERS

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
PAGES = [
    page
    for pattern in (
        "*.md",
        "docs/**/*.md",
        "charts/*/*.md",
        "examples/*/*.md",
        "sdk/*/README.md",
        "tests/README.md",
    )
    for page in sorted(ROOT.glob(pattern))
]
# These pages name the source's files and functions, which test_architecture.py checks.
CODE_PAGES = [
    ROOT / "ARCHITECTURE.md",
    *(DOCS / "internals" / f"{name}.md" for name in ("turns", "gateway", "moves", "maintaining")),
]
SHELLS = ("sh", "bash", "console")
_GENERATED = re.compile(r"<!-- generated: .*?<!-- end -->", re.DOTALL)
_BLOCK = re.compile(r"^ *(```|~~~)([^\n]*)\n(.*?)^ *\1$", re.MULTILINE | re.DOTALL)
_CODE = re.compile(r"`([^`\n]+)`")
# Prose has names, messages and Python between backticks, too. A command begins like this:
_COMMAND = re.compile(
    r"([A-Z_]+=\S+ )*(parti|parti-sidecar|kubectl|helm|kind|oc|docker|podman|buildah|make|python3?"
    r"|pytest|mypy|pipx?|uv|git|go|cargo|java|npm|protoc|curl|openssl|sudo|\.) |node \S+/"
)
_OPERATORS = ("|", "||", "&&", "&", ";")


def name_of(page: Path) -> str:
    return page.relative_to(ROOT).as_posix()


def written(page: Path) -> str:
    """A page without its generated sections, which `tools/render_docs.py --check` compares."""
    return _GENERATED.sub("", page.read_text(encoding="utf-8"))


def prose(text: str) -> str:
    return _BLOCK.sub("", text)


def fenced(text: str) -> list[tuple[str, str]]:
    """Language and code of each block."""
    return [(language, textwrap.dedent(code)) for _, language, code in _BLOCK.findall(text)]


def blocks(page: Path, language: str) -> list[str]:
    return [code for kind, code in fenced(written(page)) if kind == language]


def words(page: Path) -> set[str]:
    """Return the texts between backticks in a page's prose."""
    return set(_CODE.findall(prose(page.read_text(encoding="utf-8"))))


def command_lines(language: str, code: str) -> list[list[str]]:
    """The words of each command; a pipeline or a list has several."""
    lines = code.replace("\\\n", " ").splitlines()
    if language == "console":
        lines = [line[2:] for line in lines if line.startswith("$ ")]
    found = []
    for line in lines:
        lexer = shlex.shlex(line, posix=True, punctuation_chars="|&;")
        lexer.whitespace_split = True
        groups = groupby(lexer, _OPERATORS.__contains__)
        found += [list(parts) for is_operator, parts in groups if not is_operator]
    return found


def commands_in_prose(text: str) -> list[list[str]]:
    return command_lines("sh", "\n".join(filter(_COMMAND.match, _CODE.findall(prose(text)))))


@cache
def product_strings() -> str:
    """The product's string literals but its docstrings, a line each; … is a formatted value."""
    found = []
    for path in (path for folder in SOURCE_FOLDERS for path in ROOT.glob(f"{folder}/**/*.py")):
        docstrings = set()
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Expr):
                docstrings.add(node.value)
            elif isinstance(node, ast.JoinedStr):
                parts = (str(v.value) if isinstance(v, ast.Constant) else "…" for v in node.values)
                found.append("".join(parts))
            elif isinstance(node, ast.Constant) and node not in docstrings:
                found.append(str(node.value))
    return "\n".join(found)
