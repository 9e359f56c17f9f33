"""The connection to NATS, and calls of JetStream's API for one stream.

A broken connection is replaced, not resumed: the library would send what it had buffered, long
after its callers were told of a failure, and readers would not hear of the break.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any, Final
from urllib.parse import unquote, urlsplit

import msgspec
from nats import errors
from nats.aio.client import Client

from parti.feeds import SourceError
from parti.feeds._settings import checked_url, quoted_name, servers_of
from parti.feeds._tasks import SharedCall
from parti.nats._subjects import is_token

ANSWER_S: Final = 5.0
PING_EVERY_S: Final = 5
_STREAM_NOT_FOUND: Final = 10_059


class NoStreamError(SourceError):
    pass


class ApiError(Exception):
    """JetStream has refused a call; it may take the next one."""


def checked_name(stream: str) -> str:
    if not is_token(stream) or "/" in stream or "\\" in stream:
        shown = quoted_name(stream)
        raise ValueError(f"{shown} is no name of a stream: a name has no dots, spaces or slashes")
    return stream


class Server:
    def __init__(
        self, stream: str, servers: str | Sequence[str] | None, options: Mapping[str, Any]
    ) -> None:
        self.stream = checked_name(stream)
        self.on_break: set[Callable[[], None]] = set()
        self.info = SharedCall(lambda: self.call("STREAM.INFO"))
        given = servers_of(servers, "NATS_URL", "127.0.0.1")
        self._urls = [checked_url(_whole_url(one), "NATS") for one in given]
        self._options = {"name": "parti", "ping_interval": PING_EVERY_S, **options}
        if len({url.rpartition("@")[0] for url in self._urls}) == 1:
            self._options = _login_in(self._urls[0], options.get("password")) | self._options
        self._client: Client | None = None
        self._dial = SharedCall(self._connect)
        self._last_error: Exception | None = None

    async def client(self) -> Client:
        if self._client is not None and self._client.is_connected:
            return self._client
        return await self._dial()

    async def call(self, verb: str, body: object = None, consumer: str = "") -> dict[str, Any]:
        client = await self.client()
        data = b"" if body is None else msgspec.json.encode(body)
        try:
            async with self._until_break():
                reply = await client.request(self.subject(verb, consumer), data, ANSWER_S)
        except errors.NoRespondersError:
            raise ApiError("JetStream does not answer: is it enabled for this account?") from None
        answer: dict[str, Any] = msgspec.json.decode(reply.data)
        if (error := answer.get("error")) is None:
            return answer
        if error.get("err_code") == _STREAM_NOT_FOUND:
            raise NoStreamError(f"there is no stream {self.stream}: `parti nats prepare` makes one")
        raise ApiError(f"stream {self.stream}: {error.get('description')}")

    def subject(self, verb: str, consumer: str = "") -> str:
        return f"$JS.API.{verb}.{self.stream}.{consumer}".removesuffix(".")

    async def close(self) -> None:
        async with contextlib.AsyncExitStack() as closing:  # all of it, also if it is cancelled
            for step in (self._drop, self._dial.close, self.info.close):
                closing.push_async_callback(step)

    @contextlib.asynccontextmanager
    async def _until_break(self) -> AsyncIterator[None]:
        """The library lets a request wait for all its time, also when no answer can come."""

        def expire() -> None:
            self.on_break.discard(expire)
            bound.reschedule(0)

        try:
            async with asyncio.timeout(None) as bound:
                self.on_break.add(expire)
                yield
        except TimeoutError:
            raise ConnectionError("NATS has not answered") from None
        finally:
            self.on_break.discard(expire)

    async def _connect(self) -> Client:
        if self._client is not None and self._client.is_connected:
            return self._client
        await self._drop()
        client = Client()
        ours = {
            "allow_reconnect": False,
            "max_reconnect_attempts": 1,
            "reconnect_time_wait": 0,
            "error_cb": self._failed,
            "closed_cb": self._broken,
        }
        try:
            connecting = client.connect(self._urls, **{**self._options, **ours})
        except TypeError as error:
            raise SourceError(f"an option of NATS is wrong: {error}") from None
        try:
            await connecting
        except BaseException as error:
            await _close(client)
            if isinstance(error, errors.NoServersError):
                raise ConnectionError(f"no NATS server answers: {self._last_error!r}") from None
            raise
        self._client = client
        return client

    async def _drop(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            await _close(client)

    async def _failed(self, error: Exception) -> None:
        self._last_error = error
        if (theirs := self._options.get("error_cb")) is not None:
            await theirs(error)

    async def _broken(self) -> None:
        for tell in list(self.on_break):
            tell()


async def _close(client: Client) -> None:
    try:
        with contextlib.suppress(Exception):  # of a connection that is broken, or never was one
            async with asyncio.timeout(ANSWER_S):
                await client.close()
    finally:
        # A close that was interrupted leaves the socket open, and a second one does nothing.
        if transport := client._transport:  # noqa: SLF001
            transport.close()  # type: ignore[no-untyped-call, unused-ignore]


def _login_in(url: str, password: object) -> dict[str, Any]:
    """The library does not decode %2F, and takes a user whose password is an option for a token."""
    parts = urlsplit(url)
    if parts.username is None:
        return {}
    if parts.password is None and password is None:
        return {"token": unquote(parts.username)}
    return {"user": unquote(parts.username), "password": unquote(parts.password or "")}


def _whole_url(server: str) -> str:
    """The library fills in scheme and port for a single server only."""
    url = server.rstrip("/") if "://" in server else f"nats://{server}"
    return url if url.startswith("ws") or url.rpartition(":")[2].isdigit() else f"{url}:4222"
