"""The call chain: a header that names the partitions and keys that wait for a message's reply.

The sidecar and the worker refuse a message that is addressed to a link of its own chain, because it
would deadlock. A message has a chain only if the handler's own task or thread sends it. Any other
task or thread may run in the background, so its messages are accepted; if the handler does wait for
one of them, that message times out.
"""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, Protocol

from parti._context.tracing import with_trace
from parti._runtime.loop import running_loop
from parti_common.formats import chains
from parti_common.formats.headers import encode_headers

# Returns the chain for a message that is sent now: empty outside a handler's own task or thread.
CALLER: Final[ContextVar[Callable[[], str] | None]] = ContextVar("parti-caller", default=None)
# Returns whether the sidecar with this address and cluster id is in the running worker's cluster.
# In another cluster, the partitions with the chain's numbers do not wait.
IS_OWN: ContextVar[Callable[[str, str], bool] | None] = ContextVar("parti-is-own", default=None)


def current_chain() -> str:
    """Return the chain for a message that the running task or thread sends now."""
    caller = CALLER.get()
    return "" if caller is None else caller()


def with_chain(headers: bytes, bytes_max: int, address: str, cluster_id: str) -> bytes:
    """Add the current chain and trace to serialized headers, as far as `bytes_max` allows."""
    chain = current_chain()
    if chain and (is_own := IS_OWN.get()) is not None and is_own(address, cluster_id):
        longer = headers + encode_headers({chains.HEADER: chain})
        headers = longer if len(longer) <= bytes_max else headers
    return with_trace(headers, bytes_max)


class Waiting(Protocol):
    """A message queue or a whole partition that is blocked while its handler or callback runs."""

    def chain(self) -> str:
        """Return the header that lists everything waiting for the running handler, including this
        queue or partition. It is used to detect deadlocks.
        """
        ...


class Callers:
    """Maps each task that runs a handler or callback to the lane or assignment that it blocks."""

    def __init__(self) -> None:
        self.running: dict[asyncio.Task[Any], Waiting] = {}
        self._loop = asyncio.get_running_loop()

    @contextmanager
    def calling(self, waiting: Waiting) -> Iterator[None]:
        """Register the current task as blocking `waiting` for the duration of the block."""
        task = asyncio.current_task()
        assert task is not None
        self.running[task] = waiting
        CALLER.set(self.chain)
        try:
            yield
        finally:
            del self.running[task]

    def chain(self) -> str:
        """Return the chain of the current task; empty unless it runs a handler or callback."""
        waiting = self.waiting()
        return "" if waiting is None else waiting.chain()

    def waiting(self) -> Waiting | None:
        """Return the lane or assignment that the current task blocks, if any."""
        task = asyncio.current_task(self._loop) if running_loop() is self._loop else None
        return None if task is None else self.running.get(task)


class ThreadCaller:
    """Holds the deadlock-detection header for a synchronous handler. Create it in the thread that
    runs the handler.
    """

    def __init__(self, chain: str) -> None:
        self._chain = chain
        self._thread_id = threading.get_ident()

    def chain(self) -> str:
        """Return the chain in the function's own thread, and "" in any other."""
        return self._chain if self._thread_id == threading.get_ident() else ""

    def end(self) -> None:
        """Clear the chain: the function has returned, but copies of its context may live on."""
        self._chain = ""
