"""The format of links. A link begins with a `Hello` from each side; then packets carry `Batch`es.

Gateways of two versions meet during a rolling update. A field may be appended with a default,
which older versions ignore. Any other change needs a new `VERSION`, and must still speak the old.
"""

from __future__ import annotations

from typing import Final

import msgspec

VERSION: Final = 1
LOCAL: Final = -1  # the partition of a request on a local route

# The kinds of a frame (stream, kind, number, data). Data is HTTP as its receiver will write it.
DATA: Final = 0
END: Final = 1  # the last data in this direction
WINDOW: Final = 2  # allows `number` more bytes; the owner's first one also confirms admission
RESET: Final = 3  # aborts the stream; the owner's `data` is a reason, the request may have run
HEAD: Final = 4  # the response's head with status `number`, and the start of its body
RESPONSE: Final = 5  # HEAD and END in one frame
# The server has received nothing. With `number` 0, the origin tries again; any other is the status
# for the client, and `data` is "REASON text".
REFUSE: Final = 6
GO_AWAY: Final = 7  # asks the origin to close the WebSocket with code 1012

Frame = tuple[int, int, int, bytes]


class Hello(msgspec.Struct, frozen=True):
    """The handshake of a link. The owner answers with its own, or closes the connection."""

    version: int
    cluster_id: str
    incarnation: int
    owner: int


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


class Batch(msgspec.Struct, array_like=True, gc=False):
    """All that one side has sent in one loop iteration; `opens` are processed first."""

    opens: list[Open]
    frames: list[Frame]
