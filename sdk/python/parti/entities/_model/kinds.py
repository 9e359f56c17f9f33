"""A class of entities as parti sees it: its methods, and its fields as bytes."""

from __future__ import annotations

import copy
import dataclasses
import functools
import inspect
from typing import Any, ClassVar, Final, get_origin, get_type_hints

import msgspec
from msgspec import Raw

from parti._arguments import bounded
from parti.entities._model.methods import Declared, Method
from parti.entities._model.wire import ANY, Reader, pack, within_limit

NAME_ATTRIBUTE: Final = "_parti_kind"
_FIELDS: Final = Reader(dict[str, Raw])
_KINDS: Final[dict[type, Kind]] = {}
_RESERVED: Final = frozenset(
    {"key", "now", "missed_ticks", "version", "upgrade"}
    | {"entity", "tell", "remind", "cancel_reminder", "delete_state"}
)


class Kind:
    """One subclass of `Entity`."""

    def __init__(self, made_of: Any) -> None:
        self.made_of = made_of
        self.name: str = getattr(made_of, NAME_ATTRIBUTE)
        self.methods = {
            name: Method(self.name, name, member.function)
            for name, member in inspect.getmembers_static(made_of)
            if isinstance(member, Declared)
        }
        self.fields = {
            name: hint
            for name, hint in get_type_hints(made_of, include_extras=True).items()
            if not name.startswith("_") and ClassVar not in (hint, get_origin(hint))
        }
        if taken := _RESERVED & {*self.fields, *self.methods}:
            raise TypeError(f"{self.name}.{min(taken)} needs another name: Entity uses this one")
        self.version = bounded(made_of.version, f"version of {self.name}", 1, 1 << 30)
        specs = [(name, hint, self._default(name)) for name, hint in self.fields.items()]
        self._struct = msgspec.defstruct(self.name, specs)
        self._reader = Reader(self._struct)

    def initial(self) -> bytes:
        """Return the state of an entity that has none saved."""
        return self.checked(pack(self._struct()))

    def values(self, state: bytes) -> dict[str, Any]:
        """Return fields that share nothing with those of another call."""
        return msgspec.structs.asdict(self._reader.unpack(state))

    def state_of(self, entity: object) -> bytes:
        attributes = vars(entity)
        if len(attributes) > len(self.fields):
            for name in attributes.keys() - self.fields.keys():
                if not name.startswith("_"):
                    text = f"annotate it in the class to save it, or call it _{name}"
                    raise AttributeError(f"{self.name}.{name} is no field: {text}")
        return pack({name: attributes[name] for name in self.fields})

    def checked(self, state: bytes) -> bytes:
        """Refuse state that could be saved and never read again."""
        try:
            self._reader.unpack(within_limit(state, "state"))
        except msgspec.DecodeError as error:
            raise TypeError(f"the state of {self.name} is not as annotated: {error}") from None
        return state

    def restored(self, version: int, data: bytes) -> tuple[bytes, bytes]:
        """Return saved state in today's form, and the fields of it that this code does not know."""
        if version < self.version:
            data = pack(self.made_of.upgrade(ANY.unpack(data), version))
        try:
            state = pack(self._reader.unpack(data))
        except msgspec.DecodeError as error:
            text = f"saved state of version {version} does not fit {self.name}"
            raise TypeError(f"{text}: {error}; raise `version` and define `upgrade`") from None
        if state == data:
            return state, b""
        unknown = {k: value for k, value in _FIELDS.unpack(data).items() if k not in self.fields}
        return state, pack(unknown) if unknown else b""

    def _default(self, name: str) -> Any:
        default: Any = getattr(self.made_of, name, dataclasses.MISSING)
        if isinstance(default, dataclasses.Field):
            if default.default_factory is not dataclasses.MISSING:
                return msgspec.field(default_factory=default.default_factory)
            default = default.default
        if default is dataclasses.MISSING:
            raise TypeError(f"{self.name}.{name} needs a default: a new entity begins with it")
        return msgspec.field(default_factory=functools.partial(copy.deepcopy, default))


def with_unknown(state: bytes, unknown: bytes) -> bytes:
    """Return state together with the fields that newer code has saved."""
    return pack(_FIELDS.unpack(state) | _FIELDS.unpack(unknown)) if unknown else state


def kind_for(made_of: object) -> Kind:
    """Look at a class when it is first used: by then its annotations can be resolved."""
    if not isinstance(made_of, type) or not hasattr(made_of, NAME_ATTRIBUTE):
        raise TypeError(f"a subclass of parti.Entity is wanted, not {made_of!r}")
    if made_of not in _KINDS:
        _KINDS[made_of] = Kind(made_of)
    return _KINDS[made_of]
