"""The surface that the manual lists: settings, metrics, annotations and alerts."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_ROW: Final = re.compile(r"^\| `(\w+)` \| (.*?) \| (.*?) \|", re.MULTILINE)
_RANGE: Final = re.compile(r"(\d+) to (\d+)")
_ALERT: Final = re.compile(r"alert: (\w+)")
_ANNOTATION: Final = re.compile(r"\bparti\.dev/[a-z][a-z-]+")


def facts(tree: Path) -> Iterator[str]:
    """Yield the facts of a tree."""
    pages = [page for page in (tree / "docs").rglob("*.md") if page.parent.name != "internals"]
    manual = "".join(page.read_text() for page in pages)
    yield from _settings(_generated(manual, "settings"))
    for section in ("metrics", "operator-metrics"):
        yield from _metrics(_generated(manual, section))
    alerts = (tree / "charts" / "parti" / "files" / "alerts.yaml").read_text()
    yield from (f"alert {name}" for name in _ALERT.findall(alerts))
    yield from (f"annotation or label {each}" for each in _ANNOTATION.findall(manual))


def _generated(manual: str, section: str) -> str:
    return manual.partition(f"<!-- generated: {section} -->")[2].partition("<!-- end")[0]


def _settings(table: str) -> Iterator[str]:
    for name, values, default in _ROW.findall(table):
        yield f"setting {name} is {default or 'empty'} if absent"
        if bounds := _RANGE.match(values):
            yield f"setting {name} at least {bounds[1]}"
            yield f"setting {name} at most {bounds[2]}"
        else:
            yield from (f"setting {name} takes {each}" for each in values.split("&#124;"))


def _metrics(table: str) -> Iterator[str]:
    for name, kind, labels in _ROW.findall(table):
        yield f"metric {name}: {kind}"
        yield from (f"metric {name} label {label}" for label in re.findall(r"\w+", labels))
