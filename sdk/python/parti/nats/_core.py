"""The source for subjects of core NATS, which stores nothing."""

import itertools
from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import Any

from nats import errors

from parti._arguments import as_bytes, as_text, checked_key
from parti.feeds import Gap, Progress, Record, Source
from parti.feeds._hashes import KeyHash
from parti.nats._dead_letters import SUBJECT_HEADER
from parti.nats._layout import static_layout
from parti.nats._publishing import check_message, checked_headers
from parti.nats._server import ANSWER_S, Server
from parti.nats._subscription import Arrivals, subscribed


class NatsSubjects(Source):
    """Subjects of core NATS that contain the partition. A partition's owner subscribes to its own.

    Delivery is at most once: messages are lost while their partition moves, or NATS is unreachable.
    """

    replayable = False

    def __init__(
        self,
        subject: str,
        partitions: int,
        servers: str | Sequence[str] | None = None,
        *,
        key_hash: KeyHash = "xxh3",
        **options: Any,
    ) -> None:
        """Describe the subjects. The feed is named after their fixed tokens.

        Args:
            subject: the template that publishers fill in, like "events.{{key}}.{{partition}}".
            partitions: the number among which they choose.
            servers: default `$NATS_URL`, then nats://127.0.0.1:4222.
            key_hash: the hash with which they choose; "xxh3:42" has the seed 42.
            **options: passed to `nats.connect`, such as `user_credentials` or `tls`.
        """
        self._layout = static_layout(as_text(subject, "subject"), partitions, key_hash)
        tokens = self._layout.template.filter("*").split(".")
        self.name = ".".join(one for one in tokens if one not in ("*", ">")) or "subjects"
        self.partitions = self._layout.partitions
        self._server = Server("subjects", servers, options)
        self._numbers = itertools.count(1)  # a message's number stands in for its position
        self._readers: list[tuple[int, Arrivals]] = []

    async def open(self) -> None:
        await self._server.client()

    async def close(self) -> None:
        await self._server.close()

    def hash_of(self, key: bytes) -> int:
        return self._layout.hash_of(key)

    async def publish(
        self, key: bytes | str, payload: bytes | str = b"", headers: Mapping[str, str] | None = None
    ) -> None:
        """Send a message to its key's partition. Nothing confirms that it has arrived."""
        key, payload = checked_key(key), as_bytes(payload, "payload")
        subject = self._layout.template.subject(self.partition_of(key), key)
        lines = checked_headers(headers)
        try:
            client = await self._server.client()
            check_message(subject, payload, lines, client.max_payload)
            await client.publish(subject, payload, headers=lines)
        except errors.Error as error:
            raise ConnectionError(f"a message to {subject} was not sent: {error}") from error

    async def read(self, partition: int, after: str) -> AsyncGenerator[Record | Progress | Gap]:  # noqa: ARG002 - there are no positions
        template = self._layout.template
        async with subscribed(self._server, template.filter(partition)) as arrivals:
            self._readers.append((partition, arrivals))
            try:
                yield Progress("")
                while True:
                    await arrivals.wait()
                    while arrivals.waiting:
                        message = arrivals.take()
                        headers = message.headers or {}
                        headers[SUBJECT_HEADER] = subject = message.subject
                        key = template.key_in(subject)
                        yield Record(str(next(self._numbers)), key, message.data, headers)
                        if arrivals.dropped and (text := arrivals.report()):
                            yield Gap("", text, tolerable=True)
            finally:
                self._readers.remove((partition, arrivals))

    async def lag(self, partition: int, after: str) -> int:  # noqa: ARG002 - there are no positions
        await self._server.client()
        return max((len(one.waiting) for at, one in self._readers if at == partition), default=0)

    async def check_broker(self) -> None:
        await (await self._server.client()).flush(int(ANSWER_S))
