"""Notices calls that two workers held when they died, for a metric and the log.

A caller that repeats a call itself, as entities' callers do, sends a new message each time. So
attempts are matched by key and payload. That is a guess, and therefore changes no outcome.
"""

from typing import Final

import xxhash

from parti_shard.messages.context import Core
from parti_shard.origin.lanes import Outgoing

CALLS_KEPT_MAX: Final = 8_192


class Crashes:
    """Remembers the calls of the workers that died lately."""

    def __init__(self, core: Core) -> None:
        self._core = core
        # By partition, key and the payload's hash: the epoch and time of the last death.
        self._calls: dict[tuple[int, bytes, int], tuple[int, int]] = {}

    def worker_died(self, message: Outgoing, now_ms: int) -> None:
        """Note that the worker which held this message has died."""
        call = message.partition, message.key, xxhash.xxh3_64_intdigest(message.payload)
        epoch, at_ms = self._calls.pop(call, (message.epoch, 0))
        if epoch != message.epoch and now_ms - at_ms <= self._core.limits.failure_retention_ms:
            self._core.stats.calls_crashing += 1
            self._core.report("a second worker died with the same call, or was silent", [message])
        self._calls[call] = message.epoch, now_ms
        if len(self._calls) > CALLS_KEPT_MAX:
            del self._calls[next(iter(self._calls))]
