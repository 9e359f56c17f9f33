"""The values of the call route, apart from its compiled modules."""

import msgspec
from msgspec import Raw


class Envelope(msgspec.Struct, frozen=True, omit_defaults=True):
    """The payload of a call."""

    call: str
    id: str
    until_ms: int
    args: list[Raw] = []
    kwargs: dict[str, Raw] = {}
    generated: bool = False
    depth: int = 0
    stream: bool = False


class EntityCall(msgspec.Struct, frozen=True):
    """A checked call."""

    key: bytes
    envelope: Envelope
    timeout_ms: int
    headers: bytes  # the message's headers as a serialized protobuf


class Answer(msgspec.Struct, frozen=True):
    """An entity worker's reply to a JSON call."""

    ok: Raw = Raw()
    undefined: bool = False  # `ok` is null, and stands for JavaScript's `undefined`
    error: tuple[str, Raw] | None = None
    attributes: Raw = Raw()
    refused: str | None = None
    code: str = ""
    busy: str | None = None
    unknown: str | None = None
    revision: str = ""  # of the state that a subscription's result was computed from
