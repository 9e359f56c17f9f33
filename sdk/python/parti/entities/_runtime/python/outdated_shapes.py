"""Completes the shapes that release 0.8 has recorded, in which `object` stands for some types.

A recorded member counts as such if it is exactly what that release would record for today's code.
Any other difference remains, and is compared as usual.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from parti.entities._model.values.annotations import FAILURES, as_release_0_8
from parti.entities._model.versions.shapes import Shape


def refresh(shapes: list[Shape], describe: Callable[[], Shape]) -> bool:
    """Change the recorded shapes of one version in place; return whether they were outdated."""
    older = now = describe()
    with as_release_0_8(), contextlib.suppress(*FAILURES):
        older = describe()
    last = shapes[-1]
    stale = [
        (owner, name, member)
        for owner in now
        if owner in older and owner in last
        for name, member in now[owner].members.items()
        if last[owner].members.get(name) == older[owner].members.get(name) != member
        and (name in older[owner].members or last[owner] == older[owner])
    ]
    if not stale and (last != older or older == now):
        return False
    for shape in shapes:
        for owner, name, member in stale:
            if owner in shape and (name in shape[owner].members or shape is last):
                shape[owner] = shape[owner]._replace(members={**shape[owner].members, name: member})
        for owner in older.keys() - now.keys():  # a class whose name now needs its module
            shape.pop(owner, None)
        for owner, definition in now.items():
            if owner not in older:
                shape.setdefault(owner, definition)
            elif owner in shape and shape[owner].form.startswith("result"):  # may be converted
                shape[owner] = shape[owner]._replace(form=definition.form)
            elif owner in shape and shape[owner].bases == older[owner].bases:
                shape[owner] = shape[owner]._replace(bases=definition.bases)
    return True
