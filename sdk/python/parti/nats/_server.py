"""The connection to NATS, and JetStream API calls for one stream.

A broken connection is replaced instead of resumed. On resuming, the library would send buffered
messages long after their callers got an error, and readers would not notice the interruption.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import unquote, urlsplit

import msgspec
from nats import errors
from nats.aio.client import Client

from parti.feeds import SourceError
from parti.feeds._settings import checked_url, quoted_name, servers_of
from parti.feeds._tasks import SharedCall
from parti.nats._subjects import is_token

logger = logging.getLogger("parti.feeds")

ANSWER_S: Final = 5.0
PING_EVERY_S: Final = 5
DISCOVERED_MAX: Final = 32  # remembered addresses of other servers in the NATS cluster
_STREAM_NOT_FOUND: Final = 10_059

# Called when the connection breaks, with "", or with the server's text for a missing permission.
Watcher = Callable[[str], None]


class NoStreamError(SourceError):
    pass


class ApiError(Exception):
    """NATS has refused a request. A later one may succeed. `code` is JetStream's `err_code`."""

    def __init__(self, text: str, code: int = 0) -> None:
        super().__init__(text)
        self.code = code


def checked_name(name: str, what: str = "stream") -> str:
    if not is_token(name) or "/" in name or "\\" in name:
        raise ValueError(f"invalid {what} name {quoted_name(name)}: use no dots, spaces or slashes")
    return name


class Server:
    """A NATS connection that is opened on demand, and again after it breaks."""

    def __init__(
        self,
        stream: str,
        servers: str | Sequence[str] | None,
        options: Mapping[str, Any],
        domain: str | None = None,
    ) -> None:
        self.stream = checked_name(stream)
        self.info = SharedCall(lambda: self.call("STREAM.INFO"))
        self._api = f"$JS.{checked_name(domain, 'domain')}.API" if domain else "$JS.API"
        self._where = f"domain {domain}" if domain else "this server's domain"
        given = servers_of(servers, "NATS_URL", "127.0.0.1")
        self._urls = [checked_url(_whole_url(one), "NATS") for one in given]
        self._options = {"name": "parti", "ping_interval": PING_EVERY_S, **options}
        if len({url.rpartition("@")[0] for url in self._urls}) == 1:
            self._options = _login_in(self._urls[0], options.get("password")) | self._options
        self._discovered: list[str] = []
        # Callbacks for a broken connection or a denied request, each with the subject that it waits
        # on.
        self._watchers: dict[Watcher, str] = {}
        self._client: Client | None = None
        self._can_receive = True  # False after a subscription of `_client` was denied
        self._warned = False
        self._dial = SharedCall(self._connect)
        self._last_error: Exception | None = None

    async def client(self) -> Client:
        return self._usable_client() or await self._dial()

    async def call(self, verb: str, body: object = None, consumer: str = "") -> dict[str, Any]:
        """Call the JetStream API for the stream, or for one of its consumers."""
        data = b"" if body is None else msgspec.json.encode(body)
        return await self._call(self.subject(verb, consumer), data)

    async def account_info(self) -> dict[str, Any]:
        return await self._call(f"{self._api}.INFO", b"")

    async def request(self, subject: str, data: bytes, headers: Any = None) -> dict[str, Any]:
        """Send a request and return JetStream's reply. Raise ApiError if it is refused."""
        client = await self.client()
        async with self._until_interrupted(subject):
            reply = await client.request(subject, data, ANSWER_S, headers=headers)
        answer: dict[str, Any] = msgspec.json.decode(reply.data)
        if (error := answer.get("error")) is not None:
            raise ApiError(f"{error.get('description')} ({subject})", error.get("err_code", 0))
        return answer

    def subject(self, verb: str, consumer: str = "") -> str:
        return f"{self._api}.{verb}.{self.stream}.{consumer}".removesuffix(".")

    @contextlib.contextmanager
    def watching(self, subject: str, watcher: Watcher) -> Iterator[None]:
        """During the block, call `watcher` once if a request to `subject` cannot get a reply."""
        self._watchers[watcher] = subject.lower()
        try:
            yield
        finally:
            self._watchers.pop(watcher, None)

    async def close(self) -> None:
        async with contextlib.AsyncExitStack() as closing:  # runs every step, even if cancelled
            for step in (self._drop, self._dial.close, self.info.close):
                closing.push_async_callback(step)

    async def _call(self, subject: str, data: bytes) -> dict[str, Any]:
        try:
            return await self.request(subject, data)
        except errors.NoRespondersError:
            text = f"JetStream does not answer in {self._where}: is it enabled for this account?"
            raise ApiError(text) from None
        except ApiError as error:
            if error.code != _STREAM_NOT_FOUND:
                raise
            raise NoStreamError(
                f"there is no stream {self.stream} in {self._where}: create it with "
                "`parti nats prepare`, or name its JetStream domain with domain="
            ) from None

    @contextlib.asynccontextmanager
    async def _until_interrupted(self, subject: str) -> AsyncIterator[None]:
        """Fail the block once no reply can come; the library would wait for its whole timeout."""
        denial = ""

        def expire(text: str) -> None:
            nonlocal denial
            denial = text
            bound.reschedule(0)

        try:
            async with asyncio.timeout(None) as bound:
                with self.watching(subject, expire):
                    yield
        except TimeoutError:
            if denial:
                raise ApiError(denial) from None
            raise ConnectionError(f"NATS has not answered a request to {subject}") from None

    def _usable_client(self) -> Client | None:
        client = self._client
        return client if client is not None and client.is_connected and self._can_receive else None

    async def _connect(self) -> Client:
        """Connect to a configured server, or else to one that the NATS cluster has announced."""
        if client := self._usable_client():
            return client
        await self._drop()
        try:
            client = await self._connect_to(self._urls, self._options)
        except OSError:
            if not self._discovered:
                raise
            # Servers announce IP addresses, so certificates are checked against the given name.
            first = urlsplit(self._urls[0])
            inherited = {"tls_hostname": first.hostname, **_login_in(self._urls[0], None)}
            if "password" in self._options:
                inherited.pop("token", None)
            urls = [f"{first.scheme}://{address}" for address in self._discovered]
            client = await self._connect_to(urls, inherited | self._options)
        self._client, self._can_receive = client, True
        return client

    async def _connect_to(self, urls: list[str], options: Mapping[str, Any]) -> Client:
        client = Client()
        fixed = {
            "allow_reconnect": False,
            "max_reconnect_attempts": 1,
            "reconnect_time_wait": 0,
            "error_cb": self._on_error,
            "closed_cb": self._on_closed,
        }
        try:
            connecting = client.connect(urls, **{**options, **fixed})
        except TypeError as error:
            raise SourceError(f"an option of NATS is wrong: {error}") from None
        try:
            await connecting
        except BaseException as error:
            await _close(client)
            if isinstance(error, errors.NoServersError):
                raise ConnectionError(f"no NATS server answers: {self._last_error!r}") from None
            raise
        return client

    async def _drop(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            announced = [url.netloc.rpartition("@")[2] for url in client.discovered_servers]
            self._discovered = [*dict.fromkeys(announced + self._discovered)][:DISCOVERED_MAX]
            await _close(client)

    async def _on_error(self, error: Exception) -> None:
        self._last_error = error
        if "permissions violation" in str(error).lower():
            self._on_denied(str(error))
        if (users_callback := self._options.get("error_cb")) is not None:
            await users_callback(error)

    def _on_denied(self, text: str) -> None:
        """Fail the requests that a missing permission affects. The server sends them no reply."""
        lowered, denial = text.lower(), f"{text}: grant this permission to the NATS user"
        if "for subscription" in lowered:
            self._can_receive = False
        affected = [
            watcher
            for watcher, subject in self._watchers.items()
            if f'"{subject}"' in lowered or not self._can_receive
        ]
        if not affected and not self._warned:
            self._warned = True
            logger.warning("feed %s: %s", self.stream, denial)
        self._notify(affected, denial)

    async def _on_closed(self) -> None:
        self._notify(list(self._watchers), "")

    def _notify(self, watchers: list[Watcher], denial: str) -> None:
        for watcher in watchers:
            del self._watchers[watcher]
            watcher(denial)


@dataclass(eq=False)
class _Shared:
    arguments: object  # compared and not hashed, because options may be lists
    server: Server
    users: int = 0


_shared: Final[list[_Shared]] = []


@contextlib.asynccontextmanager
async def shared_server(
    stream: str, servers: str | Sequence[str] | None, options: Mapping[str, Any], domain: str | None
) -> AsyncIterator[Server]:
    """Yield one connection to all users with equal arguments, and close it after the last."""
    arguments = asyncio.get_running_loop(), stream, servers, options, domain
    shared = next((one for one in _shared if one.arguments == arguments), None)
    if shared is None:
        _shared.append(shared := _Shared(arguments, Server(stream, servers, options, domain)))
    shared.users += 1
    try:
        yield shared.server
    finally:
        shared.users -= 1
        if not shared.users:
            _shared.remove(shared)
            await shared.server.close()


async def _close(client: Client) -> None:
    try:
        with contextlib.suppress(Exception):  # the connection may be broken or never established
            async with asyncio.timeout(ANSWER_S):
                await client.close()
    finally:
        # An interrupted close leaves the socket open, and a second close does nothing.
        if transport := client._transport:  # noqa: SLF001
            transport.close()  # type: ignore[no-untyped-call, unused-ignore]


def _login_in(url: str, password: object) -> dict[str, Any]:
    """Return the credentials in a URL as connection options.

    The library does not decode %2F, and mistakes a user for a token if `password` is an option.
    """
    parts = urlsplit(url)
    if parts.username is None:
        return {}
    if parts.password is None and password is None:
        return {"token": unquote(parts.username)}
    return {"user": unquote(parts.username), "password": unquote(parts.password or "")}


def _whole_url(server: str) -> str:
    """Add the default scheme and port, which the library does only for a single server."""
    url = server.rstrip("/") if "://" in server else f"nats://{server}"
    return url if url.startswith("ws") or url.rpartition(":")[2].isdigit() else f"{url}:4222"
