"""The event loop of a thread that the SDK runs in the background of a blocking program."""

from __future__ import annotations

import _socket
import asyncio
import selectors
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

from parti._runtime.loop import loop_factory
from parti._runtime.threads import gevent_at_all

T = TypeVar("T")


def new_loop() -> asyncio.AbstractEventLoop:
    """Make a loop that any thread can run, whatever gevent has replaced."""
    factory = loop_factory()
    if factory is not asyncio.new_event_loop:  # uvloop has threads and sockets of its own
        return factory()
    if (monkey := gevent_at_all()) is not None:
        return _LoopBesideGevent(monkey.get_original("select", "poll"))
    loop = factory()
    loop.set_default_executor(_Lookups(thread_name_prefix="parti-lookup"))
    return loop


class _Lookups(ThreadPoolExecutor):
    """Where asyncio resolves names. Pools end with the main thread, while clients go on."""

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        try:
            return super().submit(fn, *args, **kwargs)
        except RuntimeError:
            done: Future[T] = Future()
            done.set_result(fn(*args, **kwargs))
            return done


class _LoopBesideGevent(asyncio.SelectorEventLoop):
    """Waits in the kernel: gevent's selector and pools need a hub, and none runs in its thread."""

    def __init__(self, poll: Callable[[], object]) -> None:
        native = type("Selector", (selectors.PollSelector,), {"_selector_cls": poll})
        super().__init__(native())

    async def getaddrinfo(
        self,
        host: Any,
        port: Any,
        *,
        family: int = 0,
        type: int = 0,  # noqa: A002 - asyncio's name for it
        **more: int,
    ) -> Any:
        """Resolve it here. The only name is the sidecar's, without which nothing can be sent."""
        return _socket.getaddrinfo(host, port, family, type, **more)
