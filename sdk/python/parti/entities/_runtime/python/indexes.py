"""Keeps a shared method from returning what an index shows of a turn that is not saved.

A shared method gets a copy of the fields, but the private attributes of the live object. One that
refers to objects in the fields, an index, shows the changes of a running turn. So the answer of a
method that names such an attribute waits for that turn, and is discarded if the turn fails. Other
attributes, such as a connection, delay nothing.
"""

from __future__ import annotations

import functools
import inspect
from types import CodeType
from typing import Any

from parti._serving.handler import GiveBack
from parti.entities._model.kinds import Kind
from parti.entities._model.values.compare import is_mutable, reachable
from parti.entities._runtime.python.instances import private_attributes
from parti.entities._runtime.records import Cell, until_saved


async def until_confirmed(cell: Cell, kind: Kind, method: str, live: Any) -> None:
    """Wait until what a method may have read through `live` is saved; raise GiveBack if not."""
    if live is None or (cell.instance is live and cell.turn is None and cell.unsaved is None):
        return
    used = _names_used(kind.cls, method)
    read = reachable(value for name, value in private_attributes(live).items() if name in used)
    if not read:
        return
    fields = reachable(vars(live).get(name) for name in kind.fields)
    if not any(is_mutable(fields[address]) for address in fields.keys() & read.keys()):
        return
    if cell.instance is live and cell.turn is not None:
        await cell.turn.until_ended()
    if cell.instance is not live:
        raise GiveBack(f"{kind.name}.{method} has read a change that was rolled back")
    await until_saved(cell)


@functools.cache
def _names_used(cls: type, method: str) -> frozenset[str]:
    """Return the names in a method's code, and in the methods and properties that it names."""
    found, pending = {method}, [method]
    while pending:
        name = pending.pop()
        members = [getattr(base, name, None) for base in cls.__mro__ if name in vars(base)]
        functions = [x.fget if isinstance(x, property) else x for x in members]
        functions = [inspect.unwrap(x) for x in functions if callable(x)]
        codes = [x.__code__ for x in functions if inspect.isfunction(x)]
        for code in codes:  # grows by the code of nested functions
            codes += [x for x in code.co_consts if isinstance(x, CodeType)]
            pending += set(code.co_names) - found
            found.update(code.co_names)
    return frozenset(found)
