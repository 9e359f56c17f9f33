"""The source for a stream of JetStream.

A position is `SEQUENCE@CREATED`. A stream that was deleted and made anew counts from 1 again, and a
consumer behind its end would wait without a word.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncGenerator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

from nats import errors

from parti._arguments import as_bytes, as_text, checked_key, header_texts
from parti.feeds import Gap, Progress, Record, Source, SourceError
from parti.feeds._hashes import KeyHash
from parti.feeds._source import NotOpenError
from parti.nats._consumer import Consumers, Pulls, SpentError
from parti.nats._layout import Layout, hash_in_subjects, noted_layout
from parti.nats._server import ANSWER_S, Server
from parti.nats._subjects import KEY, is_token, token_of

CONSUMERS_BY_DEFAULT: Final = 1_000  # of a stream, since nats-server 2.15; -1 does not lift it
_POSITION: Final = re.compile(r"([0-9]+)(?:@([0-9]+))?")


class NatsStream(Source):
    """A stream that `parti nats prepare` has made, or one with the partition in its subjects."""

    def __init__(
        self,
        stream: str,
        servers: str | Sequence[str] | None = None,
        *,
        subject: str | None = None,
        partitions: int | None = None,
        key_hash: KeyHash | None = None,
        **options: Any,
    ) -> None:
        """Name a stream; nothing connects before `open`.

        Args:
            stream: its name, which is also that of the feed.
            servers: default `$NATS_URL`, then nats://127.0.0.1:4222.
            subject: of a stream that was not prepared, like "orders.{partition}.{key}".
            partitions: of such a stream.
            key_hash: by which its publishers choose the partition; default "xxh3".
            **options: of `nats.connect`, such as `user_credentials` or `tls`.
        """
        self.name = as_text(stream, "stream")
        self._server = Server(self.name, servers, options)
        self._consumers = Consumers(self._server)
        self._given = subject, partitions, key_hash
        self._hash = hash_in_subjects(key_hash) if key_hash else None
        self._opened: Layout | None = None
        self._consumers_max = 0  # 0: no limit
        self._readers: dict[int, set[Pulls]] = {}

    async def open(self) -> None:
        config = (await self._server.info())["config"]
        layout = self._layout_of(config)
        layout.check(config)
        version = (await self._server.client()).connected_server_version
        by_default = CONSUMERS_BY_DEFAULT if (version.major, version.minor) >= (2, 15) else 0
        self._consumers_max = max(config.get("max_consumers", 0), 0) or by_default
        self._opened, self.partitions, self._hash = layout, layout.partitions, layout.hash_of

    async def close(self) -> None:
        self._opened = None
        await self._server.close()

    def check(self, count: int) -> None:
        super().check(count)
        if 0 < self._consumers_max < 2 * count:
            raise SourceError(
                f"stream {self.name} allows {self._consumers_max} consumers, and {count} "
                f"partitions need {2 * count} for each feed while they move: raise max_consumers"
            )

    def hash_of(self, key: bytes) -> int:
        if self._hash is None:
            raise ConnectionError("the stream is not open, and no key_hash= was given")
        return self._hash(key)

    async def publish(
        self, key: bytes | str, payload: bytes | str = b"", headers: Mapping[str, str] | None = None
    ) -> None:
        """Store a record with any key. After an error it is unknown whether it was stored."""
        key, headers = checked_key(key), header_texts(headers or {})
        subject = self._layout.template.subject(self.partition_of(key), key)
        await self._store(subject, as_bytes(payload, "payload"), headers)

    async def read(
        self, partition: int, after: str
    ) -> AsyncGenerator[Record | Progress | Gap, None]:
        info = await self._server.info()
        created, start = _created(info), self._sequence_of(after, info)
        template = self._layout.template
        async with self._pulling(partition, start) as pulls:
            if not after:  # it begins with whatever is first by now, so nothing can be missing
                await self._pull(pulls, created)
            while True:
                if not pulls.records_left and (gap := await self._pull(pulls, created)):
                    yield gap  # no new consumer: in a full stream each would begin too late
                for message in await pulls.take():
                    is_record = pulls.count(message)
                    position = f"{pulls.sequence}@{created}"
                    if is_record:
                        headers = message.headers or {}
                        headers["Nats-Subject"] = subject = message.subject
                        yield Record(position, template.key_in(subject), message.data, headers)
                    else:
                        yield Progress(position)

    async def lag(self, partition: int, after: str) -> int:
        for pulls in self._readers.get(partition, ()):
            if pulls.caught_up and after.startswith(f"{pulls.sequence}@"):
                return 0
        start = self._sequence_of(after, await self._server.info()) + 1
        async with self._consumers.made(self._layout.template.filter(partition), start) as info:
            return int(info["num_pending"])

    async def position_at(self, partition: int, moment: datetime | None) -> str:
        stream = await self._server.info()
        if moment is None:
            return f"{stream['state']['last_seq']}@{_created(stream)}"
        subject, start = self._layout.template.filter(partition), moment.astimezone(UTC).isoformat()
        async with self._consumers.made(subject, start) as info:
            return f"{info['delivered']['stream_seq']}@{_created(stream)}"

    async def put_aside(self, target: str, record: Record) -> None:
        """`target` is a subject of another stream; `{key}` in it is filled in."""
        token = token_of(record.key)
        # Headers of NATS are orders to the stream: a `Nats-Rollup` would delete dead letters.
        headers = {k: v for k, v in record.headers.items() if not k.lower().startswith("nats-")}
        headers |= {"parti-key": token, "parti-subject": record.headers["Nats-Subject"]}
        await self._store(target.replace(KEY, token or "_"), record.payload, headers)

    @property
    def _layout(self) -> Layout:
        if self._opened is None:
            raise NotOpenError.of(self)
        return self._opened

    def _layout_of(self, config: Mapping[str, Any]) -> Layout:
        subject, partitions, key_hash = self._given
        noted = noted_layout(config)
        try:
            if noted is not None:
                return Layout(
                    subject or noted.template.text,
                    partitions or noted.partitions,
                    key_hash or noted.key_hash,
                )
            if subject and partitions:
                return Layout(subject, partitions, key_hash)
        except (TypeError, ValueError) as error:
            raise SourceError(f"stream {self.name}: {error}") from None
        raise SourceError(
            f"stream {self.name} does not say how it is divided: run `parti nats prepare`, or "
            "give subject= and partitions="
        )

    @contextlib.asynccontextmanager
    async def _pulling(self, partition: int, after: int) -> AsyncGenerator[Pulls, None]:
        readers = self._readers.setdefault(partition, set())
        async with self._consumers.pulling(self._layout.template.filter(partition), after) as pulls:
            readers.add(pulls)
            try:
                with contextlib.suppress(SpentError):
                    yield pulls
            finally:
                readers.discard(pulls)

    async def _pull(self, pulls: Pulls, created: str) -> Gap | None:
        """A consumer steps silently over what was deleted while no pull waited: so look."""
        await pulls.pull()
        info = await self._server.info()
        if _created(info) != created:
            raise SpentError
        self._layout.check(info["config"])
        deleted = info["state"]["first_seq"] - 1
        if deleted <= pulls.sequence:
            return None
        text = (
            f"stream {self.name} has deleted its records {pulls.sequence + 1} to {deleted}; "
            "if any were of this partition, they were not read"
        )
        return Gap(f"{pulls.sequence}@{created}", text)

    def _sequence_of(self, position: str, info: Mapping[str, Any]) -> int:
        if not position:
            return max(int(info["state"]["first_seq"]) - 1, 0)
        found = _POSITION.fullmatch(position)
        if found is None:
            raise SourceError(f"{position!r} is no position in a NATS stream: give a sequence")
        if found[2] not in (None, _created(info)) or int(found[1]) > info["state"]["last_seq"]:
            raise SourceError(
                f"stream {self.name} was made anew or has lost its end, so position {position} is "
                "not in it: choose one with `parti feeds set-position`"
            )
        return int(found[1])

    async def _store(self, subject: str, payload: bytes, headers: Mapping[str, str]) -> None:
        if not all(map(is_token, subject.split("."))):
            raise ValueError(f"{subject!r} is no subject to publish to")
        for name, value in headers.items():
            if re.search(r"[\s:]", name) or re.search(r"[\r\n]", value):
                raise ValueError(f"NATS cannot carry the header {name!r}: it has to be one line")
        jetstream = (await self._server.client()).jetstream()
        try:
            await jetstream.publish(subject, payload, ANSWER_S, headers=dict(headers) or None)
        except errors.Error as error:
            raise ConnectionError(
                f"no stream has confirmed a record to {subject}: {error}"
            ) from error


def _created(info: Mapping[str, Any]) -> str:
    return str(int(datetime.fromisoformat(info["created"]).timestamp() * 1000))
