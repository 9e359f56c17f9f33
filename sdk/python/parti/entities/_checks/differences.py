"""Describes for `check` how a loaded value differs from its saved forms."""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from parti.entities._model.values import records, unknown
from parti.entities._model.values.codec import Codec, Forms
from parti.entities._model.values.located import in_plain, objects_in
from parti.entities._model.values.plain import pack, unpack
from parti.entities._model.values.unions import members_in, names_in
from parti.entities._model.versions.building import default_of

_SHOWN_CHARS_MAX: Final = 120
_REORDERED_ITEMS_MAX: Final = 200  # matching the items of a set takes quadratic time


class Difference(NamedTuple):
    """One kind of change, with an example."""

    text: str
    example: str
    is_default: bool = False  # nothing that was saved has changed
    lost: int = 0  # the size of a removed value; the largest one is the example


class Differences:
    """The differences of one value. If it was `converted`, a new attribute may be no default."""

    def __init__(self, title: str, value: Any, *, converted: bool) -> None:
        self._title = title
        self._value = value
        self._converted = converted
        self._classes: dict[int, type] = {}

    def since(self, saved: bytes) -> list[Difference]:
        """Return one difference of each kind from a plain form."""
        # msgspec leaves a dataclass's constant default in the class, and does not encode it then.
        for one in objects_in(self._value):
            for name in records.fields(type(one)) or ():
                records.assign(one, name, getattr(one, name))
        if (known := pack(self._value)) == saved:
            return []
        after = unpack(known)
        self._classes = {id(node): type(one) for one, node in in_plain(self._value, after)}
        found: dict[str, Difference] = {}
        for difference in self._between(unpack(saved), after, self._title):
            if difference.lost > found.setdefault(difference.text, difference).lost:
                found[difference.text] = difference
        return [*found.values()]

    def _between(self, before: Any, after: Any, name: str) -> Iterator[Difference]:
        is_record = records.fields(self._classes.get(id(after), dict)) is not None
        if isinstance(before, dict) and is_record:
            yield from self._of_record(before, after)
        elif (pairs := _items(before, after)) is not None:
            for one, other in pairs:
                yield from self._between(one, other, name)
        elif repr(before) != repr(after):
            yield Difference(f"{name} gets another value", example(before, after))

    def _of_record(self, before: dict[Any, Any], after: dict[Any, Any]) -> Iterator[Difference]:
        cls = self._classes[id(after)]
        names = {field.key: name for name, field in (records.fields(cls) or {}).items()}
        absent = {key: item for key, item in before.items() if key not in after}
        for key, item in after.items():
            name = f"{cls.__name__}.{names.get(key, key)} in {self._title}"
            if key in before:
                yield from self._between(before[key], item, name)
            else:
                default = default_of(cls, names.get(key, key))
                yield gained(name, item, default, converted=self._converted)
        if self._converted:
            for key, item in absent.items():
                yield removed(f"{cls.__name__}.{key} in {self._title}", item)


def removed(name: str, plain: Any, *, is_default: bool = False) -> Difference:
    """Describe a field or attribute that is gone. Those without data are counted separately."""
    shown = example(plain, records.MISSING)
    if is_default or plain in (None, "", b"", [], {}):
        return Difference(f"{name} is removed where it is empty or its default", shown)
    return Difference(f"{name} is removed", shown, lost=len(repr(plain)))


def gained(name: str, plain: Any, default: Any, *, converted: bool) -> Difference:
    """Describe a field or attribute that was not saved."""
    is_default = not converted or (default is not records.MISSING and pack(default) == pack(plain))
    text = "gains its default" if is_default else "is new and gets a value"
    return Difference(f"{name} {text}", example(records.MISSING, plain), is_default)


def example(before: Any, after: Any) -> str:
    """Return a value before and after its change, each shortened."""
    texts = ("nothing" if x is records.MISSING else repr(x) for x in (before, after))
    return " -> ".join(
        x if len(x) <= _SHOWN_CHARS_MAX else f"{x[:_SHOWN_CHARS_MAX]}..." for x in texts
    )


def classes_in(values: Any) -> Counter[str]:
    """Count the records within values by the names of their classes."""
    return Counter(type(one).__name__ for one in objects_in(values) if not isinstance(one, dict))


def changed_classes(
    saved: Iterable[Forms], loaded: Iterable[tuple[Codec, Any]]
) -> tuple[Counter[str], Counter[str]]:
    """Return the recorded classes that loaded values lack, and those that they have instead.

    It counts objects instead of pairing them, because `upgrade` may move, add and drop values.
    """
    pairs = [*loaded]
    after, before = classes_in([value for _, value in pairs]), Counter[str]()
    possible = {name for codec, _ in pairs for name in codec.unions.names}
    only = set()  # classes that an annotation named alone, which a release may rename
    for forms in saved:
        if forms.exact:
            for node in objects_in(unpack(forms.exact)):
                if node.get("t") == "record" and isinstance(node.get("c"), list):
                    before[name := node["c"][1].rpartition(".")[2]] += 1
                    only.update([name] if node["c"][2] else [])
                    possible.update(after)
        if forms.members and not forms.exact:
            possible.update(names_in(forms.members))
            for names in members_in(unpack(forms.plain), forms.members):
                before[next((x for x in names if before[x] < after[x]), names[0])] += 1
    lost = Counter({x: count for x, count in (before - after).items() if x not in only})
    return lost, Counter({x: count for x, count in (after - before).items() if x in possible})


def _items(before: Any, after: Any) -> list[tuple[Any, Any]] | None:
    """Pair the items of two containers, if they have the same ones. A set's order may change."""
    if type(before) is not type(after) or type(after) not in (dict, list):
        return None
    if len(before) != len(after):
        return None
    if isinstance(before, dict):
        if before.keys() == after.keys():
            return [(item, after[key]) for key, item in before.items()]
        return [([*x], [*y]) for x, y in zip(before.items(), after.items(), strict=True)]
    if sorted(map(repr, before)) == sorted(map(repr, after)):
        return []
    if len(before) <= _REORDERED_ITEMS_MAX and not all(map(unknown.contains, after, before)):
        found = [next((y for y in after if unknown.contains(y, x)), None) for x in before]
        if None not in found and len({*map(id, found)}) == len(found):
            after = found
    return [*zip(before, after, strict=True)]
