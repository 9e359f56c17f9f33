"""Measure this member's traffic. The first read starts sampling; 30 s without reads stop it."""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final, Protocol

from parti_proto import admin_pb2
from parti_shard.member.router import Router
from parti_sidecar.traffic.figures import of_periods
from parti_sidecar.traffic.partition_load import PartitionRates
from parti_sidecar.traffic.sampler import Period, Sampler

if TYPE_CHECKING:  # a sidecar without a gateway does not load its modules
    from parti_gateway.control import Measured

PERIOD_S: Final = 1.0
PERIODS_KEPT: Final = 3
UNREAD_PERIODS_MAX: Final = 30


class MeasuredGateway(Protocol):
    """This member's gateway, which measures its requests in its own process."""

    @property
    def traffic(self) -> admin_pb2.GatewayTraffic:
        """The figures of its latest report."""

    def measure(self, on_reply: Callable[[Measured], None] | None) -> bool:
        """Ask for the traffic since the last call, or end measuring; return whether it runs."""


class TrafficMeter:
    """Samples a router's and a gateway's traffic for as long as `read` keeps being called.

    With a gateway, its reply ends each period, so that both counts cover the same second.
    """

    def __init__(self) -> None:
        self.gateway: MeasuredGateway | None = None
        self._awaits_gateway = False
        self._periods: deque[Period] = deque(maxlen=PERIODS_KEPT)
        self._figures: admin_pb2.Traffic | None = None  # cached aggregate of `_periods`
        self._periods_left = 0
        self.partition_rates = PartitionRates()

    def read(self, router: Router) -> admin_pb2.Traffic:
        """Return the traffic of the last few seconds; `measured_ms` is 0 during the first one."""
        if not self._periods_left:
            sampler = Sampler(time.monotonic, Random())  # noqa: S311 - not for security
            router.observers.append(sampler)
            if self.gateway is not None:
                self.gateway.measure(sampler.add_requests)
            self.partition_rates.add(*router.load_totals(), time.monotonic())
            asyncio.get_running_loop().call_later(PERIOD_S, self._roll, router, sampler)
        self._periods_left = UNREAD_PERIODS_MAX
        if self._figures is None:
            self._figures = of_periods(self._periods)
        self._figures.parked = router.stats.parked_messages
        if self.gateway is not None:
            self._figures.parked += self.gateway.traffic.waiting
        return self._figures

    def _roll(self, router: Router, sampler: Sampler) -> None:
        if self._awaits_gateway:  # it has exited or is stuck
            self._end_period(sampler)
        self._periods_left -= 1
        if self._periods_left:
            on_reply = partial(self._add_requests, sampler)
            self._awaits_gateway = self.gateway is not None and self.gateway.measure(on_reply)
            if not self._awaits_gateway:
                self._end_period(sampler)
            self.partition_rates.add(*router.load_totals(), time.monotonic())
            asyncio.get_running_loop().call_later(PERIOD_S, self._roll, router, sampler)
        else:
            self._periods.clear()
            self._figures = None
            self.partition_rates.clear()
            router.observers.remove(sampler)
            if self.gateway is not None:
                self.gateway.measure(None)

    def _add_requests(self, sampler: Sampler, measured: Measured) -> None:
        sampler.add_requests(measured)
        if self._awaits_gateway:
            self._end_period(sampler)

    def _end_period(self, sampler: Sampler) -> None:
        self._periods.append(sampler.roll())
        self._figures, self._awaits_gateway = None, False
