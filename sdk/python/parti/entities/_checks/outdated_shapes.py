"""Completes the shapes that release 0.8 has recorded, in which `object` stands for some types.

A recorded member counts as such if it is exactly what that release would record for today's code.
Any other difference remains, and is compared as usual.
"""

import contextlib
from collections.abc import Callable

from parti.entities._checks import model_names
from parti.entities._model.values.annotations import FAILURES, as_release_0_8
from parti.entities._model.versions.shapes import Member, Shape

Stale = list[tuple[str, str, Member]]  # the owner and the name of a member, and what it is today


def refresh(shapes: list[Shape], describe: Callable[[], Shape]) -> bool:
    """Change the recorded shapes of one version in place; return whether they were outdated."""
    older = now = describe()
    with as_release_0_8(), contextlib.suppress(*FAILURES):
        older = describe()
    for shape in shapes:
        model_names.adopt(shape, {*older, *now})
    last = shapes[-1]
    stale = _stale_members(last, older, now)
    if not stale and (last != older or older == now):
        return False
    for shape in shapes:
        _replace_members(shape, stale, adds=shape is last)
        _replace_definitions(shape, older, now)
    return True


def _stale_members(recorded: Shape, older: Shape, now: Shape) -> Stale:
    """Return the members that are recorded in the older reading, where today's is another."""
    return [
        (owner, name, member)
        for owner in now
        if owner in older and owner in recorded
        for name, member in now[owner].members.items()
        if recorded[owner].members.get(name) == older[owner].members.get(name) != member
        and (name in older[owner].members or recorded[owner] == older[owner])
    ]


def _replace_members(shape: Shape, stale: Stale, *, adds: bool) -> None:
    """Replace the stale members that a shape has. With `adds`, it also gets those that it lacks."""
    for owner, name, member in stale:
        if owner in shape and (adds or name in shape[owner].members):
            shape[owner] = shape[owner]._replace(members={**shape[owner].members, name: member})


def _replace_definitions(shape: Shape, older: Shape, now: Shape) -> None:
    """Give a shape the classes, bases and forms of results that only today's reading has."""
    for owner in older.keys() - now.keys():  # a class whose name now needs its module
        shape.pop(owner, None)
    for owner, definition in now.items():
        if owner not in older:
            shape.setdefault(owner, definition)
        elif owner in shape and shape[owner].form.startswith("result"):  # may be converted
            shape[owner] = shape[owner]._replace(form=definition.form)
        elif owner in shape and shape[owner].bases == older[owner].bases:
            shape[owner] = shape[owner]._replace(bases=definition.bases)
