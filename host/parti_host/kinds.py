"""The kinds and methods of a manifest, in the form that the entity runtime needs.

A `LoadedEntity.state` of these kinds is the two fields `"version":1,"state":{...}` of a request
line. So the host need not parse a state, and the application learns under which version it was
saved.
"""

import msgspec
from msgspec import Raw

from parti.entities._hosting import (
    DIGEST,
    Call,
    Place,
    Plan,
    is_json_state,
    json_digest,
    state_as_json,
    to_json,
    value_as_json,
)
from parti_host import limits
from parti_host.manifest import KindEntry, Mode

OK = b'{"ok":'  # the start of a successful answer, and of a chunk
_items = msgspec.json.Decoder(list[Raw]).decode
_NO_LINE_BREAKS = bytes.maketrans(b"\r\n", b"  ")


def one_line(json: bytes) -> bytes:
    """Replace line breaks, which valid JSON has only between its tokens."""
    return json.translate(_NO_LINE_BREAKS) if b"\n" in json or b"\r" in json else json


def state_fields(version: int, state: bytes) -> bytes:
    """Return the `LoadedEntity.state` for a JSON state."""
    return b'"version":%d,"state":%b' % (version, one_line(state))


class RemoteMethod:
    """A method of the application. Its arguments are one JSON array."""

    def __init__(self, kind: str, name: str, mode: Mode) -> None:
        self.name = name
        self.title = f"{kind}.{name}"
        self.shared = mode in ("shared", "watch")
        self.streams = mode in ("stream", "watch")
        self.resumable = False
        self.fan_out = False
        self.after_cancel: RemoteMethod | None = None  # its `on_cancel`
        self.fields = b'"kind":%b,"method":%b' % (to_json(kind), to_json(name))

    def read(self, call: Call | Plan, *, msgpack: bool) -> bytes:
        """Return the arguments as a JSON array; raise TypeError if they have no such form."""
        if call.kwargs:
            text = f"{self.title} is not written in Python and has no named arguments"
            raise TypeError(f"{text}: pass {min(call.kwargs)} by position")
        if call.exact:
            text = (
                f"args[{min(call.exact)}] of {self.title} has a type that only Python can restore"
            )
            raise TypeError(f"{text}: pass plain values")
        if msgpack:
            title = f"an argument of {self.title}"
            return b"[%b]" % b",".join(value_as_json(one, title) for one in call.args)
        return one_line(b"[%b]" % b",".join(call.args))

    def digest(self, arguments: bytes, call: Call | Plan, /) -> bytes:
        """Return the caller's digest, or the hash that the same arguments have in a JSON call."""
        own = call.members.get(DIGEST, b"")[: limits.DIGEST_BYTES_MAX]
        return own or json_digest(_items(arguments), {})

    def on_cancel(
        self, chunks: list[bytes], call: Call, *, msgpack: bool
    ) -> tuple[RemoteMethod, bytes] | None:
        """Return the turn that follows a cancellation, with the chunks and the call's arguments."""
        if self.after_cancel is None:
            return None
        values = b",".join(chunk.removeprefix(OK)[:-1] for chunk in chunks)
        arguments = [b"[%b]" % values, *map(bytes, _items(self.read(call, msgpack=msgpack)))]
        return self.after_cancel, one_line(b"[%b]" % b",".join(arguments))


class RemoteKind:
    """A kind of the application."""

    def __init__(self, name: str, entry: KindEntry) -> None:
        self.name = name
        self.version = entry.version
        self.methods = {x: RemoteMethod(name, x, mode) for x, mode in entry.methods.items()}
        for method, options in entry.resumable.items():
            self.methods[method].resumable = True
            self.methods[method].after_cancel = self.methods.get(options.on_cancel or "")
        for method in entry.fan_out:
            self.methods[method].fan_out = True
        self.logs = entry.logs
        self.maps = entry.maps
        self.upgrades = entry.upgrades
        self.intercepts = entry.intercepts
        self._fields = entry.fields
        self._defaults = entry.defaults
        self._nested = entry.nested
        self._initial = state_fields(entry.version, b"null")

    def places(self) -> dict[str, Place]:
        """Return the fields that the manifest lists. A log or map may have been one."""
        found = {
            at: Place({*self._fields.get(at, ())}, {**self._defaults.get(at, {})})
            for at in (*self._fields, *self._nested, *self._defaults)
            if at or at in self._fields
        }
        for at, place in found.items():
            place.computed = {*self._nested.get(at, ())} - place.defaults.keys()
        if "" in found:
            found[""].names.update(self.logs, self.maps)
            found[""].defaults.update({name: [] for name in self.logs})
            found[""].defaults.update({name: {} for name in self.maps})
        return found

    def missing_functions(self, _after: int, /) -> list[str]:
        """Return no errors, because a manifest does not describe conversions."""
        return []

    def initial(self) -> bytes:
        """Return the state of an entity that has not been saved."""
        return self._initial

    def restored(self, version: int, data: bytes, key: str = "") -> tuple[bytes, bytes]:  # noqa: ARG002
        """Return a saved state in JSON. The application upgrades it and keeps unknown fields."""
        json = data if is_json_state(data) else state_as_json(data, self.name)
        return state_fields(version, json), b""

    def saved_form(self, state: bytes) -> bytes:
        """Return the state unchanged. The host itself decides whether a turn has to be saved."""
        return state

    def checked_field(self, name: str, json: bytes) -> bytes:
        """Return a state with this field. The host knows no types, so it accepts any value."""
        return to_json({name: Raw(json)})
