"""Finds the changes of a result that an older caller cannot decode, even to ignore the result."""

from dataclasses import dataclass, field
from typing import Final

from parti.entities._model.versions import shapes
from parti.entities._model.versions.shapes import Choice, Shape, Type, parsed, text_of

_LISTS: Final = frozenset({"list", "set", "frozenset", "deque", "Sequence"})
_ALSO_READS: Final = {"float": ("int",), "Decimal": ("int", "float"), "str": ("Decimal", "UUID")}


@dataclass
class OlderCaller:
    """A caller with the results of the shape `old`, whose worker has those of `new`."""

    old: Shape
    new: Shape
    _compared: dict[tuple[str, str], str] = field(default_factory=dict)

    def failure(self, method: str) -> str:
        """Return why a method's result may not be decoded, or "" if it always is."""
        ((verb, was),) = self.old[f"{method}()"].members.items()
        now = self.new[f"{method}()"].members.get(verb)
        return self._of_type(parsed(was.type), parsed(now.type)) if now else f"it does not {verb}"

    def _of_type(self, was: Type, now: Type) -> str:
        for sent in now:
            if all(failures := [self._of_choice(expected, sent) for expected in was]):
                return failures[0]
        return ""

    def _of_choice(self, was: Choice, now: Choice) -> str:
        if was.name == "object" or now.name in _ALSO_READS.get(was.name, ()):
            return ""
        if was.name in self.old and now.name in self.new:
            if (pair := (was.name, now.name)) not in self._compared:
                self._compared[pair] = ""  # a class may contain itself
                self._compared[pair] = self._of_class(*pair)
            if self._compared[pair]:
                return self._compared[pair]
        elif (was.name != now.name and not {was.name, now.name} <= _LISTS) or (
            was.args and len(was.args) != len(now.args)
        ):
            return f"{text_of((now,))} is no {text_of((was,))}"
        return next(filter(None, map(self._of_type, was.args, now.args)), "")

    def _of_class(self, old_name: str, new_name: str) -> str:
        before, after = self.old[old_name], self.new[new_name]
        expected = {x.saved_as or name: x for name, x in before.members.items()}
        sent = {x.saved_as or name: x for name, x in after.members.items()}
        if {before.form, after.form} & {shapes.ENUM, shapes.POSITIONAL, shapes.VALUE}:
            if before.form != after.form:
                return f"{new_name} was `{before.form}` and is `{after.form}`"
            if added := [x for x, y in after.members.items() if (y.saved_as or x) not in expected]:
                return f"{new_name}.{added[0]} is new"
        for key, member in expected.items():
            if key not in sent and not member.default:
                return f"{old_name}.{key} is gone and had no default"
            if key in sent and (why := self._of_type(parsed(member.type), parsed(sent[key].type))):
                return f"in {old_name}.{key}, {why}"
        return ""
