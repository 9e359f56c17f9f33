"""MkDocs hooks that make a site of pages which are written to be read as files.

The README becomes the front page and its table the navigation. Pages outside `docs/` join the
site, and links to source files lead to the repository.
"""

from __future__ import annotations

import posixpath
import re
import tomllib
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parent.parent
_OUTSIDE = ("*.md", "charts/*/README.md", "examples/*/README.md")
_CODE_OR_LINK = re.compile(r"^```.*?^```$|\]\((?![a-z]+:)([^)#\s]+)", re.MULTILINE | re.DOTALL)
_ENTRY = re.compile(r"\[([^]]+)\]\(([^)]+)\)")
# Long lists and contributors' pages match many searches, so they rank lower.
_BACKGROUND = ("internals/", "api.md", "cli.md", "CHANGELOG.md", "CONTRIBUTING.md", "ARCHITECTURE")
_BACKGROUND_BOOST = 0.3


def address(path: str) -> str:
    """Return the site's path for a file of the repository."""
    return "index.md" if path == "README.md" else path.removeprefix("docs/")


def navigation(readme: str) -> list[dict[str, list[dict[str, str]]]]:
    """Return the navigation: a section for each row of the README's table of pages."""
    rows = re.findall(
        r"^\|([^|]+)\|( *\[.*)\|$", readme.partition("\n## Manual\n")[2], re.MULTILINE
    )
    return [
        {topic.strip(): [{title: address(path)} for title, path in _ENTRY.findall(pages)]}
        for topic, pages in rows
    ]


def on_config(config: MkDocsConfig) -> None:
    """Read the navigation from the README and the repository's address from pyproject.toml."""
    config.nav = [{"Home": "index.md"}, *navigation(_read("README.md"))]
    project = tomllib.loads(_read("pyproject.toml"))["project"]
    config.extra["repository"] = project["urls"]["Repository"]


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add the pages outside `docs/`."""
    for pattern in _OUTSIDE:
        for path in sorted(ROOT.glob(pattern)):
            name = address(path.relative_to(ROOT).as_posix())
            files.append(File.generated(config, name, abs_src_path=str(path)))


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Rank the page for the search, and point its links at the site or the repository."""
    if page.file.src_uri.startswith(_BACKGROUND):
        page.meta["search"] = {"boost": _BACKGROUND_BOOST}
    assert page.file.abs_src_path is not None
    folder = Path(page.file.abs_src_path).parent

    def moved(found: re.Match[str]) -> str:
        if found[1] is None:
            return found[0]
        path = (folder / found[1]).resolve().relative_to(ROOT).as_posix()
        if files.get_file_from_path(address(path)) is None:
            return f"]({config.extra['repository']}/blob/main/{path}"
        return f"]({posixpath.relpath(address(path), posixpath.dirname(page.file.src_uri) or '.')}"

    return _CODE_OR_LINK.sub(moved, markdown)


def _read(name: str) -> str:
    return (ROOT / name).read_text(encoding="utf-8")
