"""An item's durable consumer on the broker, with a copy of its position.

The copy is needed when the consumer is deleted, and when the broker forgets acknowledgements in a
crash. `sdk/go-nats` uses the same names and settings, so either language continues the other.
"""

import logging
import re
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from parti.feeds._hashes import hash_named
from parti.nats._server import ApiError, NoStreamError, Server, checked_name
from parti.nats._subjects import PARTITION_ID

logger = logging.getLogger("parti.items")

ACK_WAIT_S: Final = 3  # after a crash, the running record waits this long
_PULL_RECORDS: Final = 500
_CONSUMER_NOT_FOUND: Final = 10_014
# With these settings, the broker neither passes nor drops an unacknowledged record.
_ORDERED: Final = {"max_ack_pending": 1, "ack_wait": ACK_WAIT_S * 10**9, "max_deliver": -1}
_CLEARED: Final = dict.fromkeys(("backoff", "max_batch", "max_expires"))


class Position(NamedTuple):
    """Identifies a record. A recreated stream uses sequences again, but with later times."""

    sequence: int
    stored: datetime

    def covers(self, record: Position) -> bool:
        return record.sequence <= self.sequence and record.stored <= self.stored


_START: Final = Position(0, datetime.min.replace(tzinfo=UTC))


def _changes(found: dict[str, Any], settings: dict[str, Any]) -> str:
    """Describe the settings that must be replaced, so that the log keeps their old values."""
    return ", ".join(
        f"{name} from {found.get(name)} to {wanted}"
        for name, wanted in settings.items()
        if found.get(name) != wanted
    )


class Durable:
    """The name, settings and position of one item's consumer."""

    def __init__(self, item: str, template: str, prefix: str, name: str, former: str = "") -> None:
        """Describe the consumer. An existing one with the narrower filter `former` is widened."""
        subject = PARTITION_ID.sub(lambda _: item, template)
        if bool(prefix) == bool(name):
            raise ValueError("a consumer needs either a prefix= or a durable= name")
        if not subject or "{" in subject.replace(item, ""):
            raise ValueError(
                f"invalid subject {template!r}: write the item's name or {{{{.PartitionID}}}}"
            )
        if re.search("[*> ]", item) and item in subject:
            raise ValueError(
                f"item {item!r} cannot be part of a subject: use no wildcards or spaces"
            )
        plain, digest = re.sub("[^A-Za-z0-9_-]", "_", item), hash_named("xxh3")(subject.encode())
        self.name = checked_name(name or f"{prefix}_{plain:.50}_{digest:016x}", "consumer")
        self.done = _START  # all records up to here are done
        self._subject, self._former = subject, former or subject
        self._config: dict[str, Any] = {"filter_subject": subject, "ack_policy": "explicit"}
        # Up to this sequence, another program has left several records unacknowledged.
        self._unordered = 0
        self._warned_at = _START
        self._passed = 0  # since `open`, the broker has shown that it is beyond this sequence

    async def open(self, server: Server) -> int:
        """Continue or create the consumer, and return how many records a pull may ask for."""
        info = await self._find(server) or await self._save(server, await self._start(server))
        found = info["config"]
        filters = found.get("filter_subjects") or [found.get("filter_subject")]
        if (
            filters not in ([self._subject], [self._former])
            or found["ack_policy"] == "none"
            or "deliver_subject" in found
        ):
            raise ValueError(
                f"consumer {self.name} is not a pull consumer of {self._subject} with "
                "acknowledgements: choose another name"
            )
        self._config = found
        if found.get("max_ack_pending") != 1:
            self.done = _START  # it may have passed an unfinished record
        widened = {"filter_subject": self._subject, "filter_subjects": None}
        widened = {} if filters == [self._subject] else widened
        if changes := _changes(found, _ORDERED | _CLEARED | widened):
            self._config = found | widened
            info = await self._save(server, {})
            logger.warning("changed consumer %s of %s: %s", self.name, server.stream, changes)
        pending = info["num_ack_pending"]
        floor = info["ack_floor" if pending else "delivered"]["stream_seq"]
        self._passed = floor
        if floor > self.done.sequence:
            self.done = Position(floor, datetime.fromisoformat(info["ts"]))
        self._unordered = info["delivered"]["stream_seq"] if pending > 1 else 0
        if self._unordered:
            return 1  # a waiting record would not be kept alive
        return min(int(info["config"].get("max_batch") or _PULL_RECORDS), _PULL_RECORDS)

    async def check_order(self, server: Server) -> None:
        """Raise if records can overtake each other, because `done` then proves nothing."""
        info = await server.call("CONSUMER.INFO", consumer=self.name)
        if info["config"].get("max_ack_pending") != 1:
            raise ApiError(f"another program has changed max_ack_pending of consumer {self.name}")

    def note_delivery(self, at: Position, number: int) -> None:
        """Go back to a record if the consumer was reset to it, which restarts the delivery numbers.

        A broker that crashes can go back too. But that interrupts the pulls, and `open` then
        lowers `_passed`.
        """
        if number == 1 and at.sequence <= self._passed:
            self.done, self._unordered = Position(at.sequence - 1, at.stored), 0
        self._passed = at.sequence

    def warn_of_skipping(self, server: Server) -> None:
        """Log that the broker delivers finished records as new ones, once for each position."""
        if self._warned_at != self.done:
            self._warned_at = self.done
            logger.warning(
                "consumer %s of %s has lost acknowledgements, or was reset during an outage: "
                "skipping the finished records up to %d. To run them again, reset it now",
                self.name,
                server.stream,
                self.done.sequence,
            )

    def advance(self, to: Position) -> None:
        """Note that a record is done, if that implies that all earlier ones are."""
        if to.sequence > self._unordered:
            self.done = to

    async def _find(self, server: Server) -> dict[str, Any] | None:
        try:
            return await server.call("CONSUMER.INFO", consumer=self.name)
        except NoStreamError:  # its advice is for feeds
            raise ApiError(f"there is no stream {server.stream}: create it") from None
        except ApiError as error:
            if error.code != _CONSUMER_NOT_FOUND:
                raise
            return None

    async def _start(self, server: Server) -> dict[str, Any]:
        """Return settings that start after the finished records, if the stream still has any."""
        info = await server.info()
        if info["config"]["retention"] == "interest":
            raise ValueError(
                f"stream {server.stream} has interest retention, so it drops the records of "
                f"{self._subject} while consumer {self.name} does not exist: use limits or "
                "workqueue retention, or create the consumer before you publish"
            )
        state, start = info["state"], {"deliver_policy": "all", "opt_start_seq": 0}
        first = Position(state["first_seq"], datetime.fromisoformat(state["first_ts"]))
        has_done = self.done.covers(first) and self.done.sequence <= state["last_seq"]
        if has_done and info["config"]["retention"] != "workqueue":  # which allows no start
            start = {"deliver_policy": "by_start_sequence", "opt_start_seq": self.done.sequence + 1}
        return start | {"opt_start_time": None}

    async def _save(self, server: Server, start: dict[str, Any]) -> dict[str, Any]:
        config = {**self._config, **_ORDERED, **_CLEARED, **start, "durable_name": self.name}
        request = {"stream_name": server.stream, "config": config}
        return await server.call("CONSUMER.CREATE", request, self.name)
