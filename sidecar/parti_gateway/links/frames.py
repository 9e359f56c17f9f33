"""The format of links. A link begins with a `Hello` from each side; then packets carry `Batch`es.

Gateways of two versions meet during a rolling update. A field may be appended with a default,
which older versions ignore. A new kind of frame or stream needs a feature, which both sides name in
their `Hello`. `VERSION` cannot change, because released gateways compare it for equality.
"""

from typing import Final

import msgspec

VERSION: Final = 1
LOCAL: Final = -1  # the partition of a request on a local route
# GO_AWAY for this stream asks the origin to open no more streams, and to close the link when it is
# empty.
WHOLE_LINK: Final = 0

# The features of a link.
WITH_GRPC: Final = 1  # `CallHead` and TRAILERS; only gateways with the protocol gRPC have it
ALL_FEATURES: Final = WITH_GRPC

# The kinds of a frame (stream, kind, number, data). Data is HTTP as its receiver will write it.
DATA: Final = 0  # `number` is 0, or `RESPONSE_ENDS`
END: Final = 1  # the last data in this direction
WINDOW: Final = 2  # allows `number` more bytes; the owner's first one also confirms admission
# Aborts the stream; the request may have run. The owner's `data` is a reason, for a call with a
# text after it. `number` is the gRPC status of a call that the server has reset, and otherwise 0.
RESET: Final = 3
HEAD: Final = 4  # the response's head with status `number`, and the start of its body
RESPONSE: Final = 5  # HEAD and END in one frame
# The server has received nothing. With `number` 0, the origin tries again; any other is the status
# for the client, and `data` is "REASON text".
REFUSE: Final = 6
GO_AWAY: Final = 7  # asks the origin to close the WebSocket with code 1012
# Ends the response of a call with the header block `data` and the gRPC status `number`. Without a
# HEAD before it, the block is the whole response.
TRAILERS: Final = 8

# The response is complete, but the server still takes the request's body. The origin may end the
# stream with its END.
RESPONSE_ENDS: Final = 1

Frame = tuple[int, int, int, bytes]


class Hello(msgspec.Struct, frozen=True):
    """The handshake of a link. The owner answers with its own, or closes the connection."""

    version: int
    cluster_id: str
    incarnation: int
    owner: int
    features: int = 0  # the sender's; the link has those that both sides name


class CallHead(msgspec.Struct, array_like=True, gc=False):
    """The head of a gRPC call. In its stream, HEAD has a header block, and DATA has messages."""

    path: bytes
    block: bytes  # without the timeout, and without `traceparent` if `Open` has one
    timeout_ms: int  # what remains; 0 without a deadline


class Open(msgspec.Struct, array_like=True, gc=False):
    """Opens a stream. `data` is the request's head and the start of its body."""

    stream: int
    partition: int
    epoch: int
    key: bytes  # percent-encoded; empty for local routes and for evictions
    flags: int  # the `FOR_...` flags of `responses`
    data: bytes
    is_complete: bool
    traceparent: str = ""  # set if the request is sampled
    call: CallHead | None = None  # set for a gRPC call, whose `data` is the start of its messages
    wait_ms: int = 0  # how much longer the request may wait, if its origin has held it back
    timeout_ms: int = 0  # what remains of the timeout of an HTTP request's route, if it has one


class Batch(msgspec.Struct, array_like=True, gc=False):
    """All that one side has sent in one loop iteration; `opens` are processed first."""

    opens: list[Open]
    frames: list[Frame]
