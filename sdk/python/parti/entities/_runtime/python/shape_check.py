"""Compares entity classes with the file of their recorded shapes, for a test and for `check`."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from pathlib import Path

from parti.entities._model.entity import Entity
from parti.entities._model.kinds import Kind, kind_for
from parti.entities._model.versions.described import Described
from parti.entities._model.versions.recorded import Recorded


def check_shapes(
    file: str | Path, *kinds: type[Entity], record: bool = False, retired: Collection[str] = ()
) -> None:
    """Raise TypeError unless the classes are recorded in a file, and read what it has recorded.

    Args:
        file: the JSON file of shapes, which belongs in version control.
        *kinds: all entity classes, each in its current version.
        record: create the file, or add safe changes and new versions to it, instead of failing.
        retired: the names of recorded kinds that no class serves any more.
    """
    if not kinds:
        raise TypeError('name the classes to check, as in check_shapes("shapes.json", Cart)')
    recorded, served = Recorded(Path(file)), [*map(kind_for, kinds)]
    names = {x.name for x in served} | ({retired} if isinstance(retired, str) else {*retired})
    if gone := sorted(recorded.kinds.keys() - names):
        remedy = f"give a renamed class name={gone[0]!r}, or pass retired={gone}"
        raise TypeError(f"the kind {gone[0]} in {file} has no class: {remedy}")
    problems, unrecorded = compare(recorded, served)
    if problems:
        remedy = "Keep a copy of the released classes, name it as `previous`, and raise `version`."
        raise TypeError("\n".join(["saved data could be misread:", *problems, remedy]))
    if unrecorded and not record:
        what = f"the current shape of {unrecorded[0]}, which is safe"
        text = f"lacks {what}" if recorded.path.exists() else "does not exist"
        remedy = "run this check once with record=True, and commit the file"
        raise TypeError(f"{recorded.path.absolute()} {text}: {remedy}")
    if unrecorded:
        recorded.write()


def compare(recorded: Recorded, kinds: Iterable[Kind]) -> tuple[list[str], list[str]]:
    """Return the unsafe changes, and the kinds whose shapes this adds to `recorded` in memory."""
    problems: list[str] = []
    unrecorded = []
    for kind in kinds:
        versions = {one.version: _described(one) for one in kind.history}
        problems += recorded.problems(kind.name, versions)
        if recorded.add(kind.name, versions):
            unrecorded.append(kind.name)
    return [*dict.fromkeys(problems)], unrecorded


def _described(kind: Kind) -> Described:
    """Describe a version, with the `since` of its methods: saved reminders rely on it."""
    described = kind.described()
    for name, method in kind.methods.items():
        if method.since:
            form = f"method, converted in version {method.since}"
            described.shape[f"{name}()"] = described.shape[f"{name}()"]._replace(form=form)
    return described
