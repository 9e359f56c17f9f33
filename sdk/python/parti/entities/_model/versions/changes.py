"""Compares two shapes, and finds every difference that is not on the list of safe changes.

A change is safe if the newer code reads all older data unchanged, and if the older code reads newer
data as the same classes and values, or refuses it. `docs/reference/entity-classes.md` lists them.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import combinations
from typing import Final, NamedTuple

from parti.entities._model.versions import shapes
from parti.entities._model.versions.shapes import Choice, Definition, Member, Shape, Type, parsed

_NONE: Final = Choice("None")
_LISTS: Final = frozenset(
    {"list", "tuple", "set", "frozenset", "deque", "Collection", "parti.Log"}
    | {"Sequence", "MutableSequence", "Set", "MutableSet"}
)
_DICTS: Final = frozenset(
    {"dict", "defaultdict", "OrderedDict", "Counter", "Mapping", "MutableMapping", "object"}
    | {"parti.Map"}
)
_MOVED: Final = (("list", "parti.Log"), ("dict", "parti.Map"))  # loading moves their items
_ENCODINGS: Final = {
    shapes.ENUM: "enum",
    shapes.TYPED_DICT: "dict",
    shapes.POSITIONAL: "list",
    shapes.VALUE: "scalar",
}

Fields = dict[str, Type]  # the types of a record, by the keys of its plain form


class Change(NamedTuple):
    """A difference with which one release could misread what the other has saved."""

    owner: str
    member: str
    text: str
    # If False, a conversion can copy the old objects by name, without a `converts` function.
    needs_function: bool = True

    def describe(self, kind: str) -> str:
        """Return a sentence such as "Order.rebate is gone"."""
        if self.owner.endswith("()"):
            subject = f"{kind}.{self.owner[:-1]}{self.member})"
        else:
            owner = kind if self.owner == shapes.STATE else self.owner
            subject = f"{owner}.{self.member}" if self.member else owner
        return f"{subject} {self.text}"


@dataclass
class Comparison:
    """The comparison of an old shape with a new one.

    `becomes` maps each old class that has a `converts` function to that function's result type.
    """

    old: Shape
    new: Shape
    becomes: Mapping[str, Type] = field(default_factory=dict)

    def changes(self) -> Iterator[Change]:
        """Yield every difference that is not safe."""
        for owner, before in self.old.items():
            if owner in self.new:
                yield from self._of_definition(owner, before, self.new[owner])
            else:
                # A field that named this class reports its own change. But no field names a
                # subclass, so a subclass needs a function here if its base class remains.
                is_held = any(x in self.new or x in self.becomes for x in before.bases)
                yield Change(owner, "", "is gone", needs_function=is_held)

    def accepts(self, was: Type, now: Type) -> bool:
        """Return whether every value of the old type, once converted, has the new type."""
        converted = (x for choice in was for x in self.becomes.get(choice.name, (choice,)))
        return all(any(self._is_instance(x, y) for y in now) for x in converted)

    def _is_instance(self, was: Choice, now: Choice) -> bool:
        if now.name == "object" or (was.name in self.new and now.name in self.new[was.name].bases):
            return True
        return _is_same(was, now) and all(map(self.accepts, was.args, now.args))

    def _of_definition(self, owner: str, before: Definition, after: Definition) -> Iterator[Change]:
        if before.form != after.form:
            is_other = bool({before.form, after.form} & (_ENCODINGS.keys() - {shapes.POSITIONAL}))
            yield Change(owner, "", f"was `{before.form}` and is `{after.form}`", is_other)
        for base in sorted({*before.bases} - {*after.bases}):
            yield Change(owner, "", f"no longer derives from {base}", base in self.new)
        for name in (name for name in after.members if name not in before.members):
            if not after.members[name].default:
                yield Change(owner, name, "is new and has no default")
            elif after.form == shapes.POSITIONAL:
                yield Change(owner, name, "is new, and is saved by position", needs_function=False)
        for name, was in before.members.items():
            if name in after.members:
                yield from self._of_member(owner, name, was, after.members[name])
            else:
                yield Change(owner, name, "is gone")

    def _of_member(self, owner: str, name: str, was: Member, now: Member) -> Iterator[Change]:
        fits = self.accepts(parsed(was.type), parsed(now.type))
        if not (fits and self._reads_alike(parsed(was.type), parsed(now.type))):
            text = f"was {was.type} and is {now.type}"
            if was.type == now.type and fits:
                text = f"is {now.type}, whose members have changed and have no distinct tags"
            elif was.type == now.type:
                text = f"is {now.type}, which its old values are not after their conversion"
            yield Change(owner, name, text, not fits)
        if was.saved_as != now.saved_as:
            is_parameter = owner.endswith("()")
            what = "had the position" if is_parameter else "was saved as"
            text = f"{what} {was.saved_as or name}, and now {now.saved_as or name}"
            yield Change(owner, name, text, is_parameter)
        if was.default and was.default != now.default:
            text = f"had the default {was.default} and has {now.default or 'none'}"
            yield Change(owner, name, text, self.old[owner].form == shapes.TYPED_DICT)

    def _reads_alike(self, was: Type, now: Type) -> bool:
        """Return whether both releases take the same member of a type for each saved value."""
        before, after = _by_encoding(was, self.old), _by_encoding(now, self.new)
        for encoding in before.keys() - {"literal"}:
            ours, theirs = before[encoding], after[encoding]
            if len(ours) != len(theirs) and not (encoding == "record" and ours):
                return False
            for x, y in zip(ours, theirs, strict=False):
                if not (_is_same(x, y) and all(map(self._reads_alike, x.args, y.args))):
                    return False
        # If several members of a union are saved in the same form, loading tries them in order. Any
        # change among them could then select another member.
        for group, is_ambiguous in (
            (("enum", "literal"), len(after["scalar"]) + bool(after["enum"] and after["literal"])),
            (("list",), len(after["list"]) > 1),
            (("dict", "record"), after["dict"] and len(after["dict"] + after["record"]) > 1),
        ):
            if is_ambiguous and any(self._differs(before[x], after[x]) for x in group):
                return False
        kept = [x.name for x in now if x.name != shapes.LITERAL and x != _NONE]
        order = [x.name for x in was if x.name != shapes.LITERAL and x != _NONE]
        if len(order) > 1 and kept[: len(order)] != order:
            return False
        return self._records_read_alike(before["record"], after["record"])

    def _differs(self, was: list[Choice], now: list[Choice]) -> bool:
        names = shapes.names_within(was, self.old)
        return was != now or any(self.old.get(x) != self.new.get(x) for x in names)

    def _records_read_alike(self, was: list[Choice], now: list[Choice]) -> bool:
        if len(now) < 2 or not self._differs(was, now):
            return True
        before = {x.name: _fields(self.old[x.name]) for x in was}
        after = {x.name: _fields(self.new[x.name]) for x in now}
        if _distinct_tags([*before.values()]) & _distinct_tags([*after.values()]):
            return True
        if not (_has_table([*before.values()]) and _has_table([*after.values()])):
            return False
        # A union's table tells its members apart only by their field names. Among members with the
        # same names, loading takes the first whose types fit.
        for one, other in combinations(after, 2):
            pairs = [(x[one], x[other]) for x in (before, after) if one in x and other in x]
            is_alike = any(x.keys() == y.keys() for x, y in pairs)
            by_types = any(x[key] != y[key] for x, y in pairs for key in x.keys() & y.keys())
            if is_alike and by_types:
                return False
        return True


def lookalikes(shape: Shape) -> Iterator[tuple[str, str]]:
    """Yield the pairs of members of a union that have the same field names and no distinct tags."""
    types = {member.type: None for one in shape.values() for member in one.members.values()}
    for part in (part for text in types for part in shapes.parts_of(parsed(text))):
        for one, other in combinations(_by_encoding(part, shape)["record"], 2):
            pair = [_fields(shape[one.name]), _fields(shape[other.name])]
            if (
                one.name != other.name
                and pair[0].keys() == pair[1].keys()
                and not _distinct_tags(pair)
            ):
                yield one.name, other.name


def _is_same(was: Choice, now: Choice) -> bool:
    is_named = was.name == now.name or (was.name, now.name) in _MOVED
    return is_named and len(was.args) == len(now.args)


def _by_encoding(choices: Type, shape: Shape) -> dict[str, list[Choice]]:
    """Group the members of a union, except for None, by what their plain forms look like."""
    groups: dict[str, list[Choice]] = {x: [] for x in ("record", "literal", *_ENCODINGS.values())}
    for choice in (choice for choice in choices if choice != _NONE):
        if choice.name in shape:
            encoding = _ENCODINGS.get(shape[choice.name].form, "record")
        elif choice.name in _LISTS:
            encoding = "list"
        elif choice.name in _DICTS:
            encoding = "dict"
        else:
            encoding = "literal" if choice.name == shapes.LITERAL else "scalar"
        groups[encoding].append(choice)
    return groups


def _fields(record: Definition) -> Fields:
    return {x.saved_as or name: parsed(x.type) for name, x in record.members.items()}


def _tags(classes: list[Fields]) -> dict[str, list[set[Choice]]]:
    """Return the `Literal` fields that all classes have, with the values of each class."""
    found = {
        key: [{Choice(x.name, x.args[:1]) for x in one.get(key, (_NONE,))} for one in classes]
        for key in classes[0]
    }
    return {
        key: values
        for key, values in found.items()
        if all(choice.name == shapes.LITERAL for one in values for choice in one)
    }


def _distinct_tags(classes: list[Fields]) -> set[str]:
    found = _tags(classes).items()
    return {key for key, tags in found if all(x.isdisjoint(y) for x, y in combinations(tags, 2))}


def _has_table(classes: list[Fields]) -> bool:
    """Return whether the union is saved with a table, as `values/unions.py` decides it."""
    tags = _tags(classes).values()
    return len(classes) > 1 and not any(first.isdisjoint(x) for first, *rest in tags for x in rest)
