"""Positions in a JetStream stream, and the detection of deleted records. No I/O.

A position is `SEQUENCE@CREATED`, with the stream's creation time in milliseconds. A recreated
stream counts from 1 again, so a sequence alone could skip records or wait silently past the end.
"""

from __future__ import annotations

import logging
import re
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from parti.feeds import SourceError

logger = logging.getLogger("parti.feeds")

CREATION_TIMES_MAX: Final = 16  # most creation times remembered for one stream that was recreated
_POSITION: Final = re.compile(r"([0-9]+)(?:@([0-9]+))?")


class Positions:
    """Converts the positions of one stream to sequences."""

    def __init__(self, stream: str) -> None:
        self._stream = stream
        self._last_seen_ms: dict[str, int] = {}  # by creation time: when the server last sent it
        self._warned_of = ""

    def observe(self, info: Mapping[str, Any]) -> str:
        """Return the creation time in a reply to STREAM.INFO, and remember when it was sent."""
        created = str(_milliseconds(info["created"]))
        self._last_seen_ms[created] = _milliseconds(info.get("ts", info["created"]))
        if len(self._last_seen_ms) > CREATION_TIMES_MAX:
            del self._last_seen_ms[next(iter(self._last_seen_ms))]
        return created

    def sequence_of(self, position: str, info: Mapping[str, Any]) -> int:
        """Return the sequence of a position. Raise SourceError if it is not in this stream."""
        if not position:
            return max(int(info["state"]["first_seq"]) - 1, 0)
        found = _POSITION.fullmatch(position)
        if found is None:
            raise SourceError(f"invalid position {position!r} in a NATS stream: give a sequence")
        if int(found[1]) > info["state"]["last_seq"] or not self._same_stream(found[2], info):
            raise SourceError(
                f"stream {self._stream} was recreated or truncated, so it does not contain "
                f"position {position}: choose one with `parti feeds set-position`"
            )
        return int(found[1])

    def _same_stream(self, created: str | None, info: Mapping[str, Any]) -> bool:
        """Return whether `info` describes the stream that had the creation time `created`.

        Some standalone servers, such as 2.12.4, replace the creation time with the time of a
        restart. The stream is the same if it provably existed before its new creation time. In a
        cluster the times come from different clocks, and a mirror copies them: neither is proof.
        """
        now_created = self.observe(info)
        if created is None or created == now_created:
            return True
        cluster, state = info.get("cluster") or {}, info["state"]
        if cluster.get("name") not in (None, cluster.get("leader")) or info["config"].get("mirror"):
            return False
        seen_later = self._last_seen_ms.get(created, 0) > int(now_created)
        has_older = state["messages"] > 0 and _milliseconds(state["first_ts"]) < int(now_created)
        if (seen_later or has_older) and self._warned_of != now_created:
            self._warned_of = now_created
            logger.warning("feed %s: the server has changed its creation time", self._stream)
        return bool(seen_later or has_older)


def deleted_between(deleted: Sequence[int], after: int, until: int) -> Sequence[int]:
    """Return the sequences of the sorted `deleted` that are above `after` and up to `until`."""
    return deleted[bisect_right(deleted, after) : bisect_right(deleted, until)]


def _milliseconds(timestamp: str) -> int:
    return int(datetime.fromisoformat(timestamp).timestamp() * 1000)
