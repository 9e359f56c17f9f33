"""The event loop of a thread that the SDK runs in the background of a blocking program."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

from parti._runtime.loop import loop_factory
from parti._runtime.threads import gevent_is_active

T = TypeVar("T")


def new_loop() -> asyncio.AbstractEventLoop:
    """Make a loop that any thread can run, whatever gevent has replaced."""
    factory = loop_factory()
    if factory is not asyncio.new_event_loop:  # uvloop has threads and sockets of its own
        return factory()
    if gevent_is_active():
        from parti._runtime.gevent_support import NativeEventLoop  # noqa: PLC0415 - needs gevent

        return NativeEventLoop()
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
