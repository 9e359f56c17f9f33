"""Measure this member's traffic. The first read starts sampling; 30 s without reads stop it."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from random import Random
from typing import Final

from parti_proto import admin_pb2
from parti_shard.member.router import Router
from parti_sidecar.traffic.figures import of_periods
from parti_sidecar.traffic.partition_load import PartitionRates
from parti_sidecar.traffic.sampler import Period, Sampler

PERIOD_S: Final = 1.0
PERIODS_KEPT: Final = 3
UNREAD_PERIODS_MAX: Final = 30


class TrafficMeter:
    """Samples a router's traffic for as long as `read` keeps being called."""

    def __init__(self) -> None:
        self._periods: deque[Period] = deque(maxlen=PERIODS_KEPT)
        self._figures: admin_pb2.Traffic | None = None  # cached aggregate of `_periods`
        self._periods_left = 0
        self.partition_rates = PartitionRates()

    def read(self, router: Router) -> admin_pb2.Traffic:
        """Return the traffic of the last few seconds; `measured_ms` is 0 during the first one."""
        if not self._periods_left:
            sampler = Sampler(time.monotonic, Random())  # noqa: S311 - not for security
            router.observers.append(sampler)
            self.partition_rates.add(*router.load_totals(), time.monotonic())
            asyncio.get_running_loop().call_later(PERIOD_S, self._roll, router, sampler)
        self._periods_left = UNREAD_PERIODS_MAX
        if self._figures is None:
            self._figures = of_periods(self._periods)
        self._figures.parked = router.stats.parked_messages
        return self._figures

    def _roll(self, router: Router, sampler: Sampler) -> None:
        self._figures = None
        self._periods_left -= 1
        if self._periods_left:
            self._periods.append(sampler.roll())
            self.partition_rates.add(*router.load_totals(), time.monotonic())
            asyncio.get_running_loop().call_later(PERIOD_S, self._roll, router, sampler)
        else:
            self._periods.clear()
            self.partition_rates.clear()
            router.observers.remove(sampler)
