"""Build the manual as a site: `python -m tools.build_site FOLDER`.

The pages are written to be read as files, so they are first copied into a project for Zensical. The
README becomes the front page, and `docs/README.md` the navigation. Pages outside `docs/` join the
site, and so does each source file that a page links to, as plain text.
"""

import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parent.parent
BUILD_S = 300
_SOURCES = ("*.md", "docs/**/*.*", "charts/*/README.md", "examples/*/README.md", "sdk/*/README.md")
_RENAMED = {"README.md": "index.md", "docs/README.md": "contents.md"}
_CODE_OR_LINK = re.compile(r"^```.*?^```$|\]\((?![a-z]+:)([^)#\s]+)", re.MULTILINE | re.DOTALL)
_ENTRY = re.compile(r"^\| \[([^]]+)\]\(([^)]+)\)", re.MULTILINE)


def address(path: str) -> str:
    """Return the site's path for a file of the repository."""
    if path.endswith(".md") or path.startswith("docs/"):
        return _RENAMED.get(path, path.removeprefix("docs/"))
    return f"source/{path}.txt"  # so that a browser shows the file instead of downloading it


def navigation(contents: str, heading: str = "##") -> list[dict[str, object]]:
    """Return the navigation: the pages in tables, then a nested section for each heading."""
    pages, *parts = contents.split(f"\n{heading} ")
    entries: list[dict[str, object]] = [
        {title: address(posixpath.normpath(f"docs/{path}"))}
        for title, path in _ENTRY.findall(pages)
    ]
    sections = (part.partition("\n") for part in parts)
    return entries + [{topic: navigation(text, f"{heading}#")} for topic, _, text in sections]


def site_page(path: str, linked: set[str]) -> str:
    """Return a page whose links lead to the site. Adds the files that it links to to `linked`."""

    def moved(found: re.Match[str]) -> str:
        if found[1] is None:
            return found[0]
        target = posixpath.normpath(posixpath.join(posixpath.dirname(path), found[1]))
        if (ROOT / target).is_dir():
            raise SystemExit(f"{path} links to the folder {target}; link to a file in it")
        linked.add(target)
        return f"]({posixpath.relpath(address(target), posixpath.dirname(address(path)) or '.')}"

    return _CODE_OR_LINK.sub(moved, _read(path))


def write_project(folder: Path) -> Path:
    """Write the pages and the configuration into `folder`; return the configuration's path."""
    paths = {p.relative_to(ROOT).as_posix() for pattern in _SOURCES for p in ROOT.glob(pattern)}
    pages = {path: site_page(path, paths) for path in sorted(paths) if path.endswith(".md")}
    for path in paths:
        target = folder / "docs" / address(path)
        target.parent.mkdir(parents=True, exist_ok=True)
        if path in pages:
            target.write_text(pages[path], encoding="utf-8")
        else:
            shutil.copyfile(ROOT / path, target)
    config = yaml.safe_load(_read("tools/site.yml"))
    sections = navigation(_read("docs/README.md"))
    config["nav"] = [{"Home": "index.md"}, {"Contents": "contents.md"}, *sections]
    (folder / "mkdocs.yml").write_text(yaml.safe_dump(config), encoding="utf-8")
    return folder / "mkdocs.yml"


def build(site: Path) -> None:
    """Build the site into the folder `site`. Any warning fails the build."""
    with tempfile.TemporaryDirectory() as scratch:
        config = write_project(Path(scratch))
        command = [sys.executable, "-m", "zensical", "build", "--strict", "--config-file", config]
        subprocess.run(list(map(str, command)), check=True, timeout=BUILD_S)
        shutil.copytree(config.with_name("site"), site, dirs_exist_ok=True)


def _read(name: str) -> str:
    return (ROOT / name).read_text(encoding="utf-8")


if __name__ == "__main__":
    build(Path(sys.argv[1]))
