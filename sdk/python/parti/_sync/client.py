"""The blocking client, for programs without asyncio.

One background thread runs an event loop and a `Client`, which all calling threads share.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import timedelta
from types import TracebackType
from typing import Any, Self

from parti._client import Client, each_of, proxy_class
from parti._errors import PartiError
from parti._kv.client import Kv
from parti._kv.item_sets import ItemSet
from parti._kv.locks import Election, Lock
from parti._limits import CALL_TIMEOUT_S
from parti._runtime.threads import start_thread
from parti._sending.chunks import ReplyStream
from parti._sync.chunks import SyncReplyStream
from parti._sync.item_sets import SyncItemSet
from parti._sync.kv import SyncElection, SyncKv, SyncLock
from parti._sync.loop_thread import LoopThread
from parti._values import Location, Outgoing, Reply, TableChange


class SyncClient:
    """A blocking `Client`: `with SyncClient() as client: client.send(key="user-42")`.

    It is safe to use from several threads or gevent greenlets, and in notebooks. A process that is
    forked while a client is open can neither use it nor open another, so open clients after the
    fork. `Client` documents each method, and docs/reference/python.md the supported servers.
    """

    def __init__(self, address: str | None = None, *, retry: bool = True) -> None:
        """Create a client with the arguments of `Client`; `with` opens it."""
        self._client = Client(address, retry=retry)
        self._loop: LoopThread | None = None

    @property
    def address(self) -> str:
        """The sidecar's address."""
        return self._client.address

    def __enter__(self) -> Self:
        """Start the background thread and begin to connect."""
        if self._loop is not None:
            raise RuntimeError("this client is already open")
        loop = LoopThread()
        try:
            loop.call(self._client.__aenter__())
        except BaseException:
            loop.stop()
            raise
        self._loop = loop
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection and stop the thread; calls that are still waiting raise."""
        loop, self._loop = self._loop, None
        if loop is None or not loop.is_here:
            return

        def end() -> None:
            loop.call(self._client.close())
            loop.stop()

        if loop.is_caller:  # called from a destructor, which can run in the loop's thread
            start_thread(end, "parti-client-close")
        else:
            end()

    def ready(self, timeout: float | timedelta = 30.0) -> None:
        """Wait until the sidecar accepts messages."""
        self._running().call(self._client.ready(timeout))

    def send(
        self,
        *,
        key: bytes | str | None = None,
        partition: int | None = None,
        payload: bytes | str = b"",
        headers: Mapping[str, str] | None = None,
        timeout: float | timedelta = 30.0,
        idempotent: bool = False,
    ) -> Reply:
        """Send one message and wait for its reply."""
        return self._running().call(
            self._client.send(
                key=key,
                partition=partition,
                payload=payload,
                headers=headers,
                timeout=timeout,
                idempotent=idempotent,
            )
        )

    def stream(
        self,
        *,
        key: bytes | str | None = None,
        partition: int | None = None,
        payload: bytes | str = b"",
        headers: Mapping[str, str] | None = None,
        timeout: float | timedelta = 30.0,
        idempotent: bool = False,
    ) -> SyncReplyStream:
        """Send one message and read its reply in chunks: `with client.stream(...) as chunks`."""

        async def create() -> ReplyStream:  # must run in the event loop's thread
            return self._client.stream(
                key=key,
                partition=partition,
                payload=payload,
                headers=headers,
                timeout=timeout,
                idempotent=idempotent,
            )

        loop = self._running()
        return SyncReplyStream(loop, loop.call(create()))

    def send_many(
        self,
        messages: Iterable[Outgoing],
        *,
        timeout: float | timedelta = 30.0,
        limit: int | None = None,
    ) -> list[Reply | PartiError]:
        """Send many messages, at most `limit` at once, and return their outcomes in order."""
        # Consume the iterable here, so that generators run in the caller's thread.
        loop, given = self._running(), list(each_of(messages))
        return loop.call(self._client.send_many(given, timeout=timeout, limit=limit))

    def locate(
        self,
        *,
        key: bytes | str | None = None,
        partition: int | None = None,
        timeout: float | timedelta = 5.0,
    ) -> Location:
        """Return the current owner of a key or partition."""
        return self._running().call(
            self._client.locate(key=key, partition=partition, timeout=timeout)
        )

    def watch_table(self) -> Iterator[TableChange]:
        """Yield the whole table, then every change."""
        return self._running().iterate(self._client.watch_table())

    @property
    def kv(self) -> SyncKv:
        """The replicated key-value store."""
        return SyncKv(self._running(), self._store())

    def items(self, name: str, *, timeout: float | timedelta = 30.0) -> SyncItemSet:
        """Return a set of named items: `client.items("tenants").add("acme")`."""
        return SyncItemSet(self._running(), ItemSet(self._store(), name, timeout))

    def entity(
        self,
        kind: type[Any],
        key: str,
        *,
        call_id: str | None = None,
        timeout: float | timedelta = CALL_TIMEOUT_S,
        headers: Mapping[str, str] | None = None,
    ) -> Any:
        """Return a proxy for an entity, with blocking methods. The proxy is untyped."""
        return proxy_class()(self._client, kind, key, call_id, timeout, headers, self._running())

    def cancel(
        self,
        method: Callable[..., object],
        key: str,
        call_id: str,
        *,
        timeout: float | timedelta = 30.0,
    ) -> bool:
        """Cancel the turn that has this id; return False if it had finished."""
        return self._running().call(self._client.cancel(method, key, call_id, timeout=timeout))

    def lock(
        self, name: bytes | str, *, value: bytes | str = b"", ttl: float | timedelta | None = None
    ) -> SyncLock:
        """Return a cluster-wide lock: `with client.lock("reports") as lock`."""
        return SyncLock(self._running(), Lock(self._store(), name, value=value, ttl=ttl))

    def elect(
        self, name: bytes | str, value: bytes | str = b"", *, ttl: float | timedelta | None = None
    ) -> SyncElection:
        """Return a leader election: `with client.elect("main", "pod-1") as leading`."""
        return SyncElection(self._running(), Election(self._store(), name, value=value, ttl=ttl))

    def _running(self) -> LoopThread:
        if self._loop is None:
            raise RuntimeError("the client is not open: use `with SyncClient() as client`")
        return self._loop

    def _store(self) -> Kv:
        async def find() -> Kv:
            return self._client.kv  # The store's client must be created in the event loop's thread.

        return self._client._kv or self._running().call(find())  # noqa: SLF001 - saves a switch
