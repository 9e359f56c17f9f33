"""Tracks the items of a set that keep failing, and reports them to the sidecar for `parti items`.

An item that continues after its failures announces no success. It therefore counts as failing
until its next attempt has had time to fail too.
"""

import asyncio
import contextlib
from itertools import islice
from typing import Any

import grpc.aio
from xxhash import xxh3_64_intdigest

from parti import _limits as limits
from parti._transport import calls as transport
from parti._values import boottime_ms
from parti_common.formats.items import FAILING_NAMED_MAX, FAILING_REPORT_MS
from parti_common.untraced import in_untraced_task
from parti_proto import app_pb2


class Failing:
    """The items of one set that keep failing at this worker."""

    def __init__(self) -> None:
        self._until_ms: dict[str, float] = {}
        self._added = asyncio.Event()

    def note(self, name: str, failures: int, pause_s: float) -> None:
        """Record that an item pauses after this many failures in a row."""
        if failures >= limits.ITEM_FAILURES_REPORTED:
            self._until_ms[name] = boottime_ms() + pause_s * 1000 + limits.ITEM_ATTEMPT_MS
            self._added.set()

    def forget(self, name: str) -> None:
        """Remove an item that no longer runs here."""
        self._until_ms.pop(name, None)

    def current(self) -> app_pb2.FailingItems:
        """Return the items that are failing now, and forget the others."""
        now_ms = boottime_ms()
        self._until_ms = {name: ms for name, ms in self._until_ms.items() if ms > now_ms}
        names = islice(self._until_ms, FAILING_NAMED_MAX)
        hashes = [xxh3_64_intdigest(name.encode()) for name in names]
        return app_pb2.FailingItems(count=len(self._until_ms), name_hashes=hashes)

    async def keep_reporting(self, channel: Any, set_name: str) -> None:
        """Report while items fail. Errors are ignored, because the reports are repeated."""
        method, every_s = "Worker/ReportItems", FAILING_REPORT_MS / 1000
        while True:
            if not self._until_ms:
                self._added = asyncio.Event()  # a worker may be started again in another loop
                await self._added.wait()
            request = app_pb2.ReportItemsRequest(set_name=set_name, failing=self.current())
            call = transport.call(channel, method, request, app_pb2.ReportItemsReply, every_s)
            with contextlib.suppress(grpc.aio.AioRpcError):
                await in_untraced_task(call)
            await asyncio.sleep(every_s)
