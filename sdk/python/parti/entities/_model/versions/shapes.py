"""A shape: what one release can save for a kind, described without its classes.

It maps the name of each class to its definition. The entity's own fields are under `STATE`, and
the parameters of a method under `name()`. Types are texts, so that people can read a recorded one.
"""

import functools
import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

STATE: Final = "self"
# Stands for a default that is empty or is not a constant.
COMPUTED: Final = "..."
LITERAL: Final = "Literal"

# The values of `Definition.form`. A record with field names has the name of its library instead,
# such as "dataclass".
ENUM: Final = "enum"
METHOD: Final = "method"
TYPED_DICT: Final = "TypedDict"
POSITIONAL: Final = "positional"  # a record that is saved without its field names
VALUE: Final = "value"  # a subclass of a built-in type

_TOKEN: Final = re.compile(r"""b?'(?:\\.|[^'\\])*'|b?"(?:\\.|[^"\\])*"|[][,|]|[^][,|\s]+""")


class Member(NamedTuple):
    """A field, a parameter, or a member of an enum."""

    type: str
    default: str = ""  # empty if it has none
    saved_as: str = ""  # an alias, a position or an enum's value; empty if its name is saved


class Definition(NamedTuple):
    """A class or a method."""

    form: str
    members: dict[str, Member]
    bases: tuple[str, ...] = ()  # the classes of the shape from which it derives


class Choice(NamedTuple):
    """A member of a union, or a whole type that is no union.

    A `Literal` has one value. If that stands for a member of an enum, the member's name follows.
    """

    name: str
    args: tuple[tuple[Choice, ...], ...] = ()


Type = tuple[Choice, ...]
Shape = dict[str, Definition]


def text_of(choices: Type) -> str:
    """Return a type as it is written in an annotation."""
    return " | ".join(
        f"{name}[{', '.join(map(text_of, args))}]" if args else name for name, args in choices
    )


@functools.lru_cache(4_096)
def parsed(text: str) -> Type:
    """Undo `text_of`."""
    return _pop_type(["]", *reversed(_TOKEN.findall(text))]) if text else ()


def _pop_type(tokens: list[str]) -> Type:
    name, args = tokens.pop(), []
    if tokens[-1] == "[":
        while tokens.pop() != "]":
            args.append(_pop_type(tokens))
    if tokens[-1] != "|":
        return (Choice(name, tuple(args)),)
    tokens.pop()
    return Choice(name, tuple(args)), *_pop_type(tokens)


def parts_of(choices: Type) -> Iterator[Type]:
    """Yield a type and the types of its arguments at every depth."""
    yield choices
    for choice in choices:
        if choice.name != LITERAL:
            for argument in choice.args:
                yield from parts_of(argument)


def names_within(choices: Iterable[Choice], shape: Shape) -> set[str]:
    """Return the names of all types that a value can hold, including subclasses."""
    found: set[str] = set()
    pending = [tuple(choices)]
    while pending:
        for name in {x.name for part in parts_of(pending.pop()) for x in part} - found:
            found.add(name)
            if name in shape:
                pending += (parsed(member.type) for member in shape[name].members.values())
                pending.append(tuple(Choice(x) for x in shape if name in shape[x].bases))
    return found
