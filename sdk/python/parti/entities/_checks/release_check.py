"""The part of the test of shapes that concerns what is never saved: results and functions.

An older caller cannot convert a result, so a release has to accept each change of one. And a
function that only changes a meaning leaves no trace in the classes, so the file records it.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from parti.entities._model.kinds import Kind
from parti.entities._model.versions.changes import Comparison
from parti.entities._model.versions.described import Declaration, Described, own_name
from parti.entities._model.versions.older_callers import OlderCaller
from parti.entities._model.versions.recorded import Recorded
from parti.entities._model.versions.results import Result, options_within
from parti.entities._model.versions.shapes import Choice, Definition, Member, Shape, names_within

Accepted = Mapping[str, int]  # the titles of methods, each with the version that may change it

_FUNCTIONS: Final = "parti.converts"  # the entry of a shape whose members are what has a function


def shape_of(kind: Kind) -> Shape:
    """Return the shape of the results and the functions of one version."""
    return described(kind).shape


def described(kind: Kind) -> Described:
    """Describe the results and the functions of one version."""
    methods = dict(kind.described_methods())
    results = {name: kind.step.results.of(name) if kind.step else Result() for name in methods}
    declared = {
        f"{name}()": {"yield" if x.streams else "return": Declaration(x.result.spelled)}
        for name, x in methods.items()
        if not results[name].is_kept
    }
    found = Described(declared, kind.modules)
    shape = found.shape
    for name, result in results.items():
        if result.is_kept:  # that version describes its classes
            shape[f"{name}()"] = Definition("result of the previous version", {})
        else:
            form = "result, converted" if result.has_function else "result"
            shape[f"{name}()"] = shape[f"{name}()"]._replace(form=form)
    if kind.step and (functions := kind.step.functions()):
        shape[_FUNCTIONS] = Definition("functions", dict.fromkeys(functions, Member("")))
    return found


def problems(recorded: Recorded, kinds: Sequence[Kind], accepted: Accepted) -> list[str]:
    """Return each lost or missing function, or else each changed result that is not accepted."""
    found = [x for kind in kinds for x in _lost_functions(recorded, kind)]
    found += (x for kind in kinds for x in _incomplete(recorded, kind))
    found += (x for kind in kinds for x in _missing_functions(recorded, kind, kinds, accepted))
    if found:
        return [*dict.fromkeys(found)]
    changed: dict[tuple[str, int], str] = {}
    for kind in kinds:
        for title, version, how in _changed_results(recorded, kind):
            if accepted.get(title) != version:
                changed.setdefault((title, version), how)
    return [
        f"older callers would misread the result of {title}, {how}: keep the method with its old "
        f"result and add another, or record with accept_results={ {title: version}!r}"
        for (title, version), how in changed.items()
    ]


def undecodable_results(recorded: Recorded, kind: Kind) -> Iterator[str]:
    """Yield a warning for each changed result with which an older caller's call could fail."""
    changed = {title for title, _, _ in _changed_results(recorded, kind)}
    if not changed:
        return
    known = {one.version: shape_of(one) for one in kind.history[1:]}
    known |= recorded.unsaved.get(kind.name, {})
    released = max(recorded.kinds.get(kind.name) or known)
    older = [known[version] for version in sorted(known, reverse=True) if version <= released]
    now = shape_of(kind)
    for name, method in kind.methods.items():
        # A result that a version has kept is described by an earlier one.
        was = next((x for x in older if f"{name}()" in x and x[f"{name}()"].members), None)
        if method.title not in changed or was is None or not now[f"{name}()"].members:
            continue
        if why := OlderCaller(was, now).failure(name):
            yield (
                f"older callers may fail to decode the result of {method.title} ({why}), and then "
                "get a PartiError after the method has run: stop them first, or keep the method "
                "with its old result and add another"
            )


def _changed_results(recorded: Recorded, kind: Kind) -> Iterator[tuple[str, int, str]]:
    """Yield the title and the version of each method whose result has changed, and how."""
    if kind.step is not None:
        released = max(recorded.kinds.get(kind.name, ()), default=kind.history[1].version)
        for name, method in kind.methods.items():
            if (since := kind.step.results.of(name).since) > released:
                yield method.title, kind.version, f"which version {since} changes"
    for one in kind.history:
        if (was := recorded.unsaved.get(kind.name, {}).get(one.version)) is None:
            continue
        for change in Comparison(was, shape_of(one)).changes():
            for name, method in one.methods.items():
                if f"{name}()" in was and change.owner in names_within([Choice(f"{name}()")], was):
                    yield method.title, one.version, f"because {change.describe(kind.name)}"


def _recorded_functions(recorded: Recorded, kind: Kind) -> set[str]:
    found = recorded.unsaved.get(kind.name, {}).get(kind.version, {}).get(_FUNCTIONS)
    return {*found.members} if found else set()


def _lost_functions(recorded: Recorded, kind: Kind) -> Iterator[str]:
    for one in kind.history:
        present = one.step.functions() if one.step else ()
        for name in sorted(_recorded_functions(recorded, one).difference(present)):
            yield (
                f"the function for {name} in version {one.version} of {kind.name} is gone: "
                f"older data still needs it, so keep it in {one.modules.own}"
            )


def _incomplete(recorded: Recorded, kind: Kind) -> Iterator[str]:
    """Yield the missing functions of which a worker only warns, unless their version is out."""
    for one in kind.history:
        if one.step and one.version not in recorded.kinds.get(kind.name, ()):
            yield from one.step.incomplete


def _newly_converted(recorded: Recorded, kind: Kind) -> list[type]:
    """Return the old classes whose functions the release adds."""
    if kind.step is None:
        return []
    if kind.version in recorded.kinds.get(kind.name, ()) and kind.name not in recorded.unsaved:
        return []  # a file of release 0.6 does not say which functions it has seen
    known, names = _recorded_functions(recorded, kind), kind.step.conversion.old.names
    return [cls for cls in kind.step.converted_classes() if names[cls] not in known]


def _missing_functions(
    recorded: Recorded, kind: Kind, kinds: Sequence[Kind], accepted: Accepted
) -> Iterator[str]:
    """Yield a problem for each other kind that has a class for which `kind` gains a function."""
    for old in _newly_converted(recorded, kind):
        assert kind.step is not None
        conversion = kind.step.conversion
        new = conversion.new.classes.get(conversion.old.names[old])
        for other in kinds:
            covered = [x for one in other.history if one.step for x in one.step.converted_classes()]
            if old in covered or own_name(old) in map(own_name, _newly_converted(recorded, other)):
                continue
            if _has_held(recorded, other, old, new, accepted):
                yield (
                    f"a function converts {own_name(old)} for {kind.name}, but not for "
                    f"{other.name}, which has that class too: give {other.name} a new version "
                    f"as well, and add `@parti.converts({other.cls.__name__})` to the function"
                )


def _has_held(
    recorded: Recorded, kind: Kind, old: type, new: type | None, accepted: Accepted
) -> bool:
    """Return whether a kind has had the class `old`, and now has its successor instead."""
    if kind.step and old in kind.step.conversion.old.names.keys() - kind.step.conversion.new.names:
        return True
    if not (versions := recorded.kinds.get(kind.name)):
        return False
    unsaved = recorded.unsaved.get(kind.name, {}).get(max(versions), {})
    if not any(
        f".{x}".endswith(f".{own_name(old)}") for x in versions[max(versions)][-1] | unsaved
    ):
        return False
    methods = (x for x in kind.methods.values() if accepted.get(x.title) != kind.version)
    returned = (option.cls for x in methods for option in options_within(x.result.hint))
    return new in kind.described().names or new in returned
