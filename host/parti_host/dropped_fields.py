"""Decides whether a turn may drop saved fields that the application's code does not declare."""

from typing import Final

import msgspec

from parti.entities._hosting import NewerFields, to_json
from parti_host.kinds import RemoteKind
from parti_host.lines import Line

_ANYWHERE: Final = "**"  # the place of names that may be fields of any object, or keys


def lost_field(known: NewerFields, kind: RemoteKind, line: Line) -> tuple[str, bytes] | None:
    """Return the path and the JSON of a field in `drops` that may hold a value, if there is one.

    A line with `ok` comes from code that cannot tell such fields from the keys of a dict. They then
    count only if a release declares them.
    """
    may_pass = bool(line.ok) or line.instead is not None
    for place, objects in (line.drops or {}).items():
        may_be_keys = bool(line.ok) or place == _ANYWHERE
        for name, raw in (field for one in objects for field in one.items()):
            if may_be_keys and not known.is_declared(kind.name, kind.version, place, name):
                continue
            try:
                is_default = known.has_default(kind.name, place, name, msgspec.json.decode(raw))
            except msgspec.DecodeError, RecursionError:  # such as a number that is out of range
                is_default = False
            if not (may_pass and is_default):
                return f"{place}.{name}", b"%b:%b" % (to_json(name), raw)
    return None
