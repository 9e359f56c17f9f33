"""Encode server-sent events, for `Streaming` handlers.

async def serve(request):
    yield events.opening()
    yield events.event({"n": 1})
"""

from http import HTTPStatus

import msgspec

from parti_server.http.exchange import HttpResponse, failure_fields
from parti_shard.errors import Failure

EVENT_STREAM = "text/event-stream"
# The server writes this comment at this interval, so that clients do not time out on silence.
KEEP_ALIVE = b": keep-alive\n\n"
KEEP_ALIVE_S = 15.0
STALL_S = 10.0


def opening(stall_s: float = STALL_S) -> HttpResponse:
    """Return the response that opens an event stream.

    The client is disconnected if it stops reading for `stall_s` seconds.
    """
    return HttpResponse(HTTPStatus.OK, b"", EVENT_STREAM, stall_s=stall_s)


def event(data: object, name: str = "", event_id: str = "") -> bytes:
    """Return an event whose data is one line of JSON. Bytes in `data` become base64."""
    head = (f"id: {event_id}\n" if event_id else "") + (f"event: {name}\n" if name else "")
    return b"%bdata: %b\n\n" % (head.encode(), msgspec.json.encode(data))


def error_event(failure: Failure) -> bytes:
    """Return the last event of a stream that failed."""
    return event(failure_fields(failure), "error")
