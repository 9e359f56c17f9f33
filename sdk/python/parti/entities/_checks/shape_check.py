"""Compares entity classes with the file of their recorded shapes, for a test and for `check`."""

import copy
import functools
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

from parti.entities._checks import outdated_shapes, release_check
from parti.entities._model.entity import Entity
from parti.entities._model.kinds import Kind, kind_for
from parti.entities._model.values.codec import warn_once
from parti.entities._model.versions.described import Described
from parti.entities._model.versions.recorded import Recorded
from parti.entities._model.versions.shapes import STATE, Shape


def check_shapes(
    file: str | Path,
    *kinds: type[Entity],
    record: bool = False,
    retired: Collection[str] = (),
    accept_results: Mapping[str, int] | None = None,
) -> None:
    """Raise TypeError unless the classes are recorded in a file, and read what it has recorded.

    Args:
        file: the JSON file of shapes, which belongs in version control.
        *kinds: all entity classes, each in its current version.
        record: create the file, or add safe changes and new versions to it, instead of failing.
        retired: the names of recorded kinds that no class serves any more.
        accept_results: the methods whose results may change although older callers misread them,
            each with the version in which it may, as in `{"Account.add": 2}`. A warning is logged
            for a result that older callers may not even decode.
    """
    if not kinds:
        raise TypeError('name the classes to check, as in check_shapes("shapes.json", Cart)')
    recorded, served = Recorded(Path(file)), [*map(kind_for, kinds)]
    names = {x.name for x in served} | ({retired} if isinstance(retired, str) else {*retired})
    if gone := sorted(recorded.kinds.keys() - names):
        remedy = f"give a renamed class name={gone[0]!r}, or pass retired={gone}"
        raise TypeError(f"the kind {gone[0]} in {file} has no class: {remedy}")
    outdated = [x.name for x in served if _refresh(recorded, x)]
    recorded.outdated = set() if record else {*outdated}
    if problems := _saved_problems(recorded, served):
        remedy = "Keep a copy of the released classes, name it as `previous`, and raise `version`."
        raise TypeError("\n".join(["saved data could be misread:", *problems, remedy]))
    if problems := release_check.problems(recorded, served, accept_results or {}):
        raise TypeError("\n".join(["values could be misread:", *problems]))
    for warning in (x for one in served for x in release_check.undecodable_results(recorded, one)):
        warn_once(warning)
    before = copy.deepcopy(recorded)
    unrecorded = _add(recorded, served, completes=record)
    if unrecorded and not record:
        raise TypeError(_unrecorded(before, next(x for x in served if x.name == unrecorded[0])))
    if unrecorded or (outdated and record):
        recorded.write()
    elif outdated:
        warn_once(
            f"{file} lacks the types of {outdated[0]} that parti 0.8 did not resolve, so their "
            "changes pass unnoticed: record it once more, before you change them"
        )
    elif lacking := [x.name for x in served if x.name not in recorded.unsaved]:
        warn_once(f"{file} lacks the results and functions of {lacking[0]}: record it once more")


def compare(recorded: Recorded, kinds: Iterable[Kind]) -> tuple[list[str], list[str]]:
    """Return the unsafe changes, and the kinds whose shapes this adds to `recorded` in memory."""
    served = [*kinds]
    recorded.outdated = {x.name for x in served if _refresh(recorded, x)}
    problems = _saved_problems(recorded, served) or release_check.problems(recorded, served, {})
    return problems, sorted({*_add(recorded, served, completes=False), *recorded.outdated})


def _unrecorded(recorded: Recorded, kind: Kind) -> str:
    """Return the error for a safe change that the file lacks, with the names of what differs.

    A subclass counts once its module is imported, which the program that records may not do.
    """
    path, remedy = recorded.path.absolute(), "run this check once with record=True"
    if not path.exists():
        return f"{path} does not exist: {remedy}, and commit the file"
    differing, modules = [], set()
    for name, cls, is_new_subclass in _differences(recorded, kind):
        if cls is None:
            differing.append(f"the fields of {kind.name}" if name == STATE else name)
        else:
            differing.append(f"{name} in the module {cls.__module__}")
            if is_new_subclass:
                modules.add(cls.__module__)
    what = f", and differs in {', '.join(dict.fromkeys(differing))}" if differing else ""
    if modules:
        names = ", ".join(sorted(modules))
        remedy = f"a subclass counts only once it is imported, so import {names} here, {remedy}"
    text = f"lacks the current shape of {kind.name}, which is safe{what}"
    return f"{path} {text}: {remedy}, and commit the file"


def _differences(recorded: Recorded, kind: Kind) -> Iterator[tuple[str, type | None, bool]]:
    """Yield each name whose definition is not recorded, its class, and if it is a new subclass."""
    for one in kind.history:
        saved = recorded.kinds.get(kind.name, {}).get(one.version, [])
        unsaved = recorded.unsaved.get(kind.name, {}).get(one.version)
        for shapes, now in (
            (saved, _described(one)),
            ([unsaved] if unsaved else [], release_check.described(one)),
        ):
            if shapes and now.shape not in shapes:
                for name, definition in now.shape.items():
                    if definition != (before := shapes[-1].get(name)):
                        yield name, now.classes.get(name), not before and bool(definition.bases)


def _refresh(recorded: Recorded, kind: Kind) -> bool:
    """Add in memory what release 0.8 has left out of a kind's shapes; return whether it has."""
    is_outdated = False
    for one in kind.history:
        saved = recorded.kinds.get(kind.name, {}).get(one.version, [])
        unsaved = recorded.unsaved.get(kind.name, {}).get(one.version)
        for shapes, shape_of in (
            (saved, _shape_of),
            ([unsaved] if unsaved else [], release_check.shape_of),
        ):
            if shapes:
                is_outdated |= outdated_shapes.refresh(shapes, functools.partial(shape_of, one))
    return is_outdated


def _shape_of(kind: Kind) -> Shape:
    return _described(kind).shape


def _saved_problems(recorded: Recorded, kinds: list[Kind]) -> list[str]:
    return [*dict.fromkeys(x for one in kinds for x in recorded.problems(one.name, _versions(one)))]


def _add(recorded: Recorded, kinds: list[Kind], *, completes: bool) -> list[str]:
    """Add the kinds' shapes in memory, and return the names of those for which any is new.

    A file of release 0.6 has no results and functions. That alone counts only with `completes`.
    """
    unrecorded = []
    for kind in kinds:
        is_new = recorded.add(kind.name, _versions(kind))
        if is_new or completes or kind.name in recorded.unsaved:
            shapes = {one.version: release_check.shape_of(one) for one in kind.history}
            is_new |= shapes != recorded.unsaved.get(kind.name)
            recorded.unsaved[kind.name] = shapes
        if is_new:
            unrecorded.append(kind.name)
    return unrecorded


def _versions(kind: Kind) -> dict[int, Described]:
    return {one.version: _described(one) for one in kind.history}


def _described(kind: Kind) -> Described:
    """Describe a version, with the `since` of its methods: saved reminders rely on it."""
    described = kind.described()
    for name, method in kind.described_methods():
        if method.since:
            form = f"method, converted in version {method.since}"
            described.shape[f"{name}()"] = described.shape[f"{name}()"]._replace(form=form)
    return described
