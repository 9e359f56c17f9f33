"""A single message and its reply, apart from the compiled `unary_sends.py`."""

import msgspec


class SendRequest(msgspec.Struct, frozen=True):
    """One message to send."""

    partition: int  # the target partition, or BY_KEY to derive it from the key
    key: bytes
    payload: bytes
    timeout_ms: int  # 0 selects the router's default timeout
    headers: bytes = b""  # the message's headers as a serialized protobuf
    idempotent: bool = False
    ping: bool = False
    fullness: float = 0.0  # the used share of the limit on its caller's calls or connections


class Outcome(msgspec.Struct, frozen=True):
    """The reply to a message that succeeded."""

    epoch: int
    payload: bytes
