"""Requests to the store that one caller awaits."""

import asyncio
import gc
import weakref
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

from parti_kv.commands import Op
from parti_shard.errors import PartiError
from parti_sidecar.kv_api.calls import KvCalls, Write
from parti_sidecar.running.sidecar import NOT_READY


async def test_a_write_that_failed_is_freed_without_the_garbage_collector() -> None:
    outcomes = []

    def fail(outcome: asyncio.Future[object], *_rest: object) -> None:
        outcomes.append(weakref.ref(outcome))
        outcome.set_exception(PartiError(NOT_READY))

    member = SimpleNamespace(kv=SimpleNamespace(write=fail))
    sidecar: Any = SimpleNamespace(member=member, now_ms=lambda: 0, touch=lambda: None)
    gc.disable()
    try:
        with suppress(PartiError):
            await KvCalls(sidecar).write(Write(Op.PUT, b"key"), 0)
        assert outcomes[0]() is None
    finally:
        gc.enable()
