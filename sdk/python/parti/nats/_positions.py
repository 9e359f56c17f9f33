"""Positions in a JetStream stream, and the detection of deleted records. No I/O.

A position is `SEQUENCE@CREATED~STORED`. CREATED is the stream's creation time in milliseconds: a
recreated stream counts from 1 again. No record up to the sequence was stored later than STORED, in
nanoseconds: a server that has lost its newest records gives their sequences to later ones.
Positions from users and from releases up to 0.4 end earlier.
"""

import logging
import re
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

from parti.feeds import SourceError
from parti.feeds._proofs import PositionLostError
from parti.nats._consumer import ENVELOPE_BYTES

logger = logging.getLogger("parti.feeds")

CREATION_TIMES_MAX: Final = 16  # most creation times remembered for one stream that was recreated
CLOCK_SKEW_MS_MAX: Final = 600_000  # assumed between the servers of a NATS cluster
_POSITION: Final = re.compile(r"([0-9]+)(?:@([0-9]+))?(?:~([0-9]+))?")
_NS: Final = 1_000_000_000
_TTL_NS_MIN: Final = _NS  # the shortest lifetime that a publisher can give a record


class Positions:
    """Converts the positions of one stream to sequences."""

    def __init__(self, stream: str) -> None:
        self._stream = stream
        self._last_seen_ms: dict[str, int] = {}  # by creation time: when the server last sent it
        self._warned_of = ""
        self._proven: set[tuple[str, str]] = set()  # pairs of creation times of the same stream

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
            # Without a leader, a replica answers, which may be behind.
            if "cluster" in info and not info["cluster"].get("leader"):
                raise ConnectionError(f"stream {self._stream} has no leader")
            raise self.lost(position)
        return int(found[1])

    def is_in_doubt(self, position: str, info: Mapping[str, Any]) -> bool:
        """Return whether a valid position has a creation time that may be another stream's."""
        found = _POSITION.fullmatch(position)
        return found is not None and not self._same_stream(found[2], info)

    def prove(self, position: str, info: Mapping[str, Any]) -> None:
        """Record that a position which was in doubt is from the stream that `info` describes."""
        self._proven.add((re.split("[@~]", position)[1], self.observe(info)))

    def lost(self, position: str) -> PositionLostError:
        return PositionLostError(
            f"stream {self._stream} was recreated or truncated, so it does not contain "
            f"position {position}: choose one with `parti feeds set-position`"
        )

    def _same_stream(self, created: str | None, info: Mapping[str, Any]) -> bool:
        """Return whether `info` describes the stream that had the creation time `created`.

        Some servers change the creation time at a restart: standalone ones such as 2.12.4 to the
        time of the restart, and clusters to the time at which the stream was last declared. The
        stream is the same if it provably existed before its new creation time. In a cluster the
        times come from different clocks, so they must be far apart.
        """
        now_created = self.observe(info)
        if created is None or created == now_created:
            return True
        cluster, state = info.get("cluster") or {}, info["state"]
        skew_ms = 0 if cluster.get("name") in (None, cluster.get("leader")) else CLOCK_SKEW_MS_MAX
        seen_later = self._last_seen_ms.get(created, 0) > int(now_created) + skew_ms
        older_ms = int(now_created) - skew_ms
        has_older = state["messages"] > 0 and _milliseconds(state["first_ts"]) < older_ms
        # A mirror copies the times of its records.
        existed = (seen_later or has_older) and not info["config"].get("mirror")
        is_same = bool(existed) or (created, now_created) in self._proven
        if is_same and self._warned_of != now_created:
            self._warned_of = now_created
            logger.warning("feed %s: the server has changed its creation time", self._stream)
        return is_same


def deleted_between(deleted: Sequence[int], after: int, until: int) -> Sequence[int]:
    """Return the sequences of the sorted `deleted` that are above `after` and up to `until`."""
    return deleted[bisect_right(deleted, after) : bisect_right(deleted, until)]


def replaces_records(config: Mapping[str, Any]) -> bool:
    """Return whether a stream compacts: it deletes a subject's records when newer ones arrive."""
    return config.get("max_msgs_per_subject", 0) > 0 or bool(config.get("allow_rollup_hdrs"))


def limit_that_may_have_deleted(
    info: Mapping[str, Any], sequence: int, stored_ns: int, payload_bytes_max: int
) -> str:
    """Return a setting under which the stream may have deleted unread records, or "" for none.

    The stream begins after `sequence`, and the unread records were stored after `stored_ns`, which
    is 0 if it is unknown. NATS reports neither why it deleted a record, nor how large that was.
    But `max_msgs` and `max_bytes` delete only the oldest record, and only while the stream exceeds
    them. So they have deleted no unread record unless the unread ones alone could exceed them.
    """
    config, state = info["config"], info["state"]
    unread, age_ns = state["last_seq"] - sequence, nanoseconds(info["ts"]) - stored_ns
    own_bytes_max = max(config.get("max_msg_size", 0), 0)
    record_bytes_max = (own_bytes_max or payload_bytes_max) + ENVELOPE_BYTES
    unread_bytes_max = state["bytes"] + (unread - state["messages"]) * record_bytes_max
    makes_room = config.get("discard") != "new"  # otherwise a full stream rejects new records
    possible = {
        "max_age": 0 < config.get("max_age", 0) <= age_ns,
        "allow_msg_ttl": config.get("allow_msg_ttl") and age_ns >= _TTL_NS_MIN,
        "max_msgs": makes_room and 0 < config.get("max_msgs", 0) < unread,
        "max_bytes": makes_room and 0 < config.get("max_bytes", 0) < unread_bytes_max,
    }
    return next((setting for setting, is_possible in possible.items() if is_possible), "")


def stored_ns_of(position: str) -> int | None:
    """Return the proof of a valid position, if it has one."""
    _, separator, stored = position.partition("~")
    return int(stored) if separator else None


def last_stored_ns(state: Mapping[str, Any]) -> int:
    """Return when a stream stored its last record; 0 if it has none."""
    return max(0, nanoseconds(state["last_ts"]))


def nanoseconds(timestamp: str) -> int:
    """Parse a time of the server's API."""
    whole = datetime.fromisoformat(timestamp).replace(microsecond=0)
    fraction = re.search(r"\.([0-9]+)", timestamp)
    return int(whole.timestamp()) * _NS + (int(fraction[1].ljust(9, "0")) if fraction else 0)


def time_text(unix_ns: int) -> str:
    """Return a time as the server's API takes it; `datetime` has no nanoseconds."""
    return f"{datetime.fromtimestamp(unix_ns // _NS, UTC):%Y-%m-%dT%H:%M:%S}.{unix_ns % _NS:09}Z"


def _milliseconds(timestamp: str) -> int:
    return int(datetime.fromisoformat(timestamp).timestamp() * 1000)
