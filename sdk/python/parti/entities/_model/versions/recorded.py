"""The file of shapes: every shape that each version of each kind has had.

It is JSON with one line for each class. A shape lists only the classes that differ from the shape
before it, with `null` for one that is gone, so a review sees just what a release has changed.

Each kind has a second entry, with one shape for each version that describes its results and its
functions. A file of release 0.6 lacks it.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from parti.entities._model.versions.changes import Change, Comparison, lookalikes
from parti.entities._model.versions.described import Described, has_validators
from parti.entities._model.versions.shapes import Choice, Definition, Shape, names_within

Versions = dict[int, list[Shape]]
_File = dict[str, dict[int, list[dict[str, Definition | None]]]]
_UNSAVED: Final = ": results and functions"  # follows the name of the kind
_NOT_IMPORTED: Final = ", unless its module is only not imported: then import it here"


class Recorded:
    """The content of a file, which need not exist yet. Raises ValueError if it is damaged."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.kinds: dict[str, Versions] = {}
        self.unsaved: dict[str, dict[int, Shape]] = {}  # the results and functions of each kind
        self.outdated: set[str] = set()  # the kinds for which the file hides classes as `object`
        try:
            given = json.loads(path.read_bytes()) if path.exists() else {}
            content = msgspec.convert(given, _File, str_keys=True)
        except (ValueError, msgspec.ValidationError) as error:
            remedy = "restore it from version control, and record your changes again"
            raise ValueError(f"{path} is not a file of shapes ({error}): {remedy}") from None
        for kind, versions in content.items():
            shape: Shape = {}
            for version, differences in sorted(versions.items()):
                for difference in differences:
                    shape = {name: x for name, x in {**shape, **difference}.items() if x}
                    if kind.endswith(_UNSAVED):
                        self.unsaved.setdefault(kind.removesuffix(_UNSAVED), {})[version] = shape
                    else:
                        self.kinds.setdefault(kind, {}).setdefault(version, []).append(shape)

    def problems(self, kind: str, now: Mapping[int, Described]) -> Iterator[str]:
        """Yield each reason why the classes of a kind's versions could misread saved data.

        They are compared with every shape of their version, because two safe changes can add up
        to an unsafe one.
        """
        latest = now[max(now)]
        for version, shapes in self.kinds.get(kind, {}).items():
            if version not in now:
                yield f"version {version} of {kind} has no class"
                continue
            where = "" if version == max(now) else f" in version {version}"
            for shape in shapes:
                changes = [*Comparison(shape, now[version].shape).changes()]
                if previous := max((x for x in now if x < version), default=0):
                    changes += _reused_names(now[previous].shape, shape, now[version].shape)
                for change in changes:
                    cause = now[version].live_import(change.owner, latest) if where else ""
                    if change.owner not in now[version].shape and change.needs_function:
                        cause = _NOT_IMPORTED  # it is a subclass of a class that remains
                    yield change.describe(kind) + where + cause
        if kind not in self.outdated:
            yield from self._lookalikes(latest)

    @staticmethod
    def _lookalikes(latest: Described) -> Iterator[str]:
        for one, other in lookalikes(latest.shape):
            if all(latest.modules.is_library(latest.classes[x].__module__) for x in (one, other)):
                continue  # the application cannot add tags to these
            within = names_within([Choice(one), Choice(other)], latest.shape)
            if any(has_validators(latest.classes[x]) for x in within & latest.classes.keys()):
                yield (
                    f"{one} and {other} have the same field names, so a validator that refuses a "
                    "saved value changes its class: give each a `Literal` field as a tag"
                )

    def add(self, kind: str, now: Mapping[int, Described]) -> bool:
        """Add the shapes of a kind's versions; return whether any is new."""
        versions = self.kinds.setdefault(kind, {})
        new = [version for version, x in now.items() if x.shape not in versions.get(version, ())]
        for version in new:
            versions.setdefault(version, []).append(now[version].shape)
        return bool(new)

    def write(self) -> None:
        """Replace the file."""
        entries = self.kinds | {
            kind + _UNSAVED: {version: [shape] for version, shape in versions.items()}
            for kind, versions in self.unsaved.items()
        }
        kinds = (
            f"{_json(kind)}: {_block('{}', _version_blocks(versions))}"
            for kind, versions in sorted(entries.items())
        )
        self.path.write_text(_block("{}", kinds) + "\n", encoding="utf-8")


def _reused_names(previous: Shape, recorded: Shape, now: Shape) -> Iterator[Change]:
    """Yield the added fields that reuse the name of a field of the previous version.

    The conversion would fill such a field with the older field's value.
    """
    for owner in (x for x in now if x in previous and x in recorded):
        added = now[owner].members.keys() - recorded[owner].members.keys()
        for name in sorted(added & previous[owner].members.keys()):
            yield Change(owner, name, "is new, but the previous version has used that name")


def _version_blocks(versions: Versions) -> Iterator[str]:
    last: Shape = {}
    for version, shapes in sorted(versions.items()):
        blocks = []
        for shape in shapes:
            names = [name for name in shape | last if shape.get(name) != last.get(name)]
            blocks.append(_block("{}", (f"{_json(x)}: {_line(shape.get(x))}" for x in names)))
            last = shape
        yield f'"{version}": {_block("[]", blocks)}'


def _line(definition: Definition | None) -> str:
    if definition is None:
        return "null"
    members = {
        name: x[: 3 if x.saved_as else 2 if x.default else 1]
        for name, x in definition.members.items()
    }
    return _json((definition.form, members, definition.bases)[: 3 if definition.bases else 2])


def _block(brackets: str, items: Iterable[str]) -> str:
    body = ",\n".join(items).replace("\n", "\n  ")
    return f"{brackets[0]}\n  {body}\n{brackets[1]}" if body else brackets


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)
