"""Disposable JetStream consumers: in memory, with one replica and no acknowledgements.

Deliveries are numbered. If one is missing, repeated or out of order, or the server is silent, the
consumer is discarded and a new one starts at the position. So a record is never redelivered after
later ones, as happens with acknowledgements.
"""

import asyncio
import contextlib
import secrets
import sys
from collections.abc import AsyncIterator, Mapping
from typing import Any, Final

import msgspec
from nats import errors
from nats.aio.client import Client
from nats.aio.msg import Msg

from parti.feeds import _limits as limits
from parti.nats._server import ApiError, Server

CREATIONS_MAX: Final = 8  # concurrent requests to create a consumer
HEARTBEAT_S: Final = 2.0
SILENCE_S: Final = 5.0
PULL_S: Final = 30.0
UNUSED_S: Final = 10.0  # after this, the server deletes the consumer of a crashed worker
PROBE_HEARTBEAT_S: Final = 0.005
# What a record's subject and framing may add toward the byte limits of pulls and streams.
ENVELOPE_BYTES: Final = 16 << 10
_NS: Final = 1_000_000_000
_PULL: Final = ".pull"  # the endings of the reply subjects
_PROBE: Final = ".probe"
_CONSUMER_GONE: Final = ("Consumer Deleted", "Leadership Change", "Server Shutdown")


class ConsumerLostError(Exception):
    """The consumer is gone or out of step; reading continues with a new one."""


class Consumers:
    """Creates and deletes the consumers of one stream."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._creations = asyncio.Semaphore(CREATIONS_MAX)

    @contextlib.asynccontextmanager
    async def created(self, subject: str, start: int | str) -> AsyncIterator[dict[str, Any]]:
        """Create a consumer that starts at a sequence or time, yield its info, and delete it."""
        server, name = self._server, f"parti-{secrets.token_hex(8)}"
        by_sequence = isinstance(start, int)
        config = {
            "name": name,
            "filter_subject": subject,
            "deliver_policy": "by_start_sequence" if by_sequence else "by_start_time",
            "opt_start_seq" if by_sequence else "opt_start_time": start,
            "ack_policy": "none",
            "mem_storage": True,
            "num_replicas": 1,
            "inactive_threshold": int(UNUSED_S * _NS),
        }
        client = await server.client()
        try:
            async with self._creations:
                request = {"stream_name": server.stream, "config": config}
                info = await server.call("CONSUMER.CREATE", request, name)
            yield info
        finally:
            with contextlib.suppress(errors.Error):  # a handover must not wait for the reply
                await client.publish(
                    server.subject("CONSUMER.DELETE", name), b"", client.new_inbox()
                )

    @contextlib.asynccontextmanager
    async def pulling(self, subject: str, after: int) -> AsyncIterator[Pulls]:
        async with self.created(subject, after + 1) as info:
            client = await self._server.client()
            next_subject = self._server.subject("CONSUMER.MSG.NEXT", info["name"])
            pulls = Pulls(client, next_subject, after, info["config"])
            pulls.was_empty = not info["num_pending"]
            subscription = await client.subscribe(f"{pulls.inbox}.*", cb=pulls.arrived)
            try:
                with self._server.watching(next_subject, pulls.interrupted):
                    yield pulls
            finally:
                pulls.end()
                with contextlib.suppress(errors.Error):
                    await subscription.unsubscribe()

    async def first_record(self, subject: str, start: int) -> tuple[int, int] | None:
        """Return the sequence and the time of a subject's first record from `start` on, if any."""
        async with self.pulling(subject, start - 1) as pulls:
            if pulls.was_empty:
                return None
            await pulls.pull()
            if not pulls.count((await pulls.take())[0]):
                raise ConnectionError(f"NATS has not delivered a pending record of {subject}")
            return pulls.sequence, int(pulls.stored_ns)


class Pulls:
    """Reads from one consumer, with one pull request at a time, bounded in records and bytes.

    The library's `fetch` costs several times as much, and can wait although records are available.
    """

    def __init__(self, client: Client, subject: str, after: int, config: Mapping[str, Any]) -> None:
        self.inbox = client.new_inbox()
        self.sequence = after  # the stream sequence up to which nothing is missing
        self.stored_ns = ""  # when the server stored the last delivered record, in digits
        self.records_left = 0  # records that the current pull request may still deliver
        self.at_end = False  # the server's last message reported no pending records
        self.was_empty = False  # no record was pending when the consumer was created
        self.was_idle = False  # a heartbeat has arrived during the current pull request
        self._probed = False  # the answer to the last probe has been counted
        self._flushed = asyncio.Event()  # the reader has passed that answer on, or has ended
        self._client = client
        self._subject = subject
        self._delivered = 0
        self._arrived: list[Msg] = []
        self._woken = asyncio.Event()
        self._answered = False  # the server has sent a record or a heartbeat
        self._denial = ""
        # The consumer's configuration holds the server's `max_request_batch`.
        self._batch = min(limits.FETCH_RECORDS_MAX, config.get("max_batch") or sys.maxsize)

    async def arrived(self, message: Msg) -> None:
        self._arrived.append(message)
        self._woken.set()

    def interrupted(self, denial: str) -> None:
        """Stop waiting, because the connection broke or a permission is missing."""
        self._denial = denial
        self._woken.set()

    @property
    def caught_up(self) -> bool:
        return self.at_end and self.records_left > 0 and not self._arrived

    @property
    def is_connected(self) -> bool:
        return bool(self._client.is_connected)

    @property
    def payload_bytes_max(self) -> int:
        return int(self._client.max_payload)

    async def pull(self) -> None:
        self.records_left, self.was_idle = self._batch, False
        request = {
            "batch": self.records_left,
            "max_bytes": max(limits.FETCH_BYTES_MAX, self.payload_bytes_max) + ENVELOPE_BYTES,
            "expires": int(PULL_S * _NS),
            "idle_heartbeat": int(HEARTBEAT_S * _NS),
        }
        await self._client.publish(self._subject, msgspec.json.encode(request), self.inbox + _PULL)

    async def flush(self) -> None:
        """Ask for a heartbeat now, and wait until the reader has passed it on.

        The probe is a pull request that no record fits into. Unlike the consumer's info, it needs
        no further permission, and its answer arrives in order with the deliveries.
        """
        is_quiet = self.at_end or (self.was_empty and not self._delivered)
        if not is_quiet or not self.is_connected:
            return
        self._probed = False
        self._flushed.clear()
        request = {
            "batch": 1,
            "max_bytes": 1,
            "expires": int(limits.FLUSH_S_MAX * _NS),
            "idle_heartbeat": int(PROBE_HEARTBEAT_S * _NS),
        }
        await self._client.publish(self._subject, msgspec.json.encode(request), self.inbox + _PROBE)
        await self._flushed.wait()

    def end(self) -> None:
        """Let `flush` return, now and later."""
        self.at_end = self.was_empty = False
        self._flushed.set()

    async def take(self) -> list[Msg]:
        """Wait for deliveries and status messages, and return all that have arrived."""
        if self._probed:
            self._flushed.set()
        if not self._arrived and not self._denial and self._client.is_connected:
            self._woken.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SILENCE_S):
                    await self._woken.wait()
        if self._denial:
            raise ApiError(self._denial)
        if not self._arrived:
            raise self._lost()
        taken, self._arrived = self._arrived, []
        return taken

    def count(self, message: Msg) -> bool:
        """Account for a message from `take`, and return whether it is a record or only a status.

        Raise ConsumerLostError if a delivery is missing or out of order.
        """
        if not message.reply:
            if message.subject.endswith(_PROBE):
                self._probe_status(message.headers or {})
            else:
                self._status(message.headers or {})
            return False
        tokens = message.reply.split(".")
        # Locate the sequence numbers in the reply subject, whose longer form also has a domain and
        # an account.
        at = 5 if len(tokens) == 9 else 7
        sequence = int(tokens[at])
        self._delivered += 1
        if int(tokens[at + 1]) != self._delivered or sequence <= self.sequence:
            raise ConsumerLostError
        self.sequence, self.stored_ns = sequence, tokens[at + 2]
        self.records_left -= 1
        self._answered = True
        self.at_end = tokens[at + 3] == "0"
        return True

    def _probe_status(self, headers: dict[str, str]) -> None:
        if headers.get("Status") != "100":  # the probe has ended
            self._probed = True
        elif self.records_left and not self._probed:
            # Between two pulls, the consumer may have skipped deleted records unnoticed.
            self._status(headers)
            self._probed = True

    def _status(self, headers: dict[str, str]) -> None:
        status, text = headers.get("Status"), headers.get("Description", "")
        if status == "100" and int(headers["Nats-Last-Consumer"]) == self._delivered:
            self.sequence = max(self.sequence, int(headers["Nats-Last-Stream"]))
            self.at_end = self.was_idle = self._answered = True
        elif text == "Batch Completed" and headers.get("Nats-Pending-Messages", "0") == "0":
            # Ignore this status, which follows the last record of a pull that has not used up its
            # bytes.
            return
        elif status == "408" or text == "Batch Completed":
            self.records_left = 0
        elif text == "Message Size Exceeds MaxBytes" and self.records_left < self._batch:
            # End this pull request; the record that did not fit will fit into the next one.
            self.records_left = 0
        elif status == "503":
            raise self._lost()
        elif status == "100" or text in _CONSUMER_GONE:
            raise ConsumerLostError
        else:
            raise ApiError(f"NATS has refused a pull from {self._subject}: {status} {text}")

    def _lost(self) -> Exception:
        """Return the error for a consumer that does not answer; it is reported if it never did."""
        if self._answered:
            return ConsumerLostError()
        return ConnectionError(f"NATS has not answered a pull from {self._subject}")


def is_marker(message: Msg) -> bool:
    """Return whether the server wrote this message to mark that a subject's records expired."""
    return not message.data and "Nats-Marker-Reason" in (message.headers or ())
