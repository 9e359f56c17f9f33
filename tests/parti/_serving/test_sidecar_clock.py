"""Leases end on time even if worker and sidecar have different boot clocks."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from parti import Client, Worker, _values
from parti._serving import attachment
from parti._serving.sidecar_clock import SAMPLES, SidecarClock
from parti.testing import FakeSidecar, _fake
from tests.parti.recording import echo

HOUR_MS = 3_600_000
TRANSIT_MS = 3  # transit time of a frame from the sidecar to the worker
PAUSE_MS = 500
Eventually = Callable[[Callable[[], bool]], Awaitable[None]]


@pytest.mark.parametrize("ahead_ms", [HOUR_MS, 1_000, -1_000, -HOUR_MS])
def test_a_lease_is_never_over_later_than_the_sidecar_says(
    caplog: pytest.LogCaptureFixture, ahead_ms: int
) -> None:
    clock, now_ms = SidecarClock(), 10 * HOUR_MS  # the sidecar's time
    clock.welcomed(now_ms, now_ms + TRANSIT_MS + ahead_ms, 0.010)
    for _ in range(2 * SAMPLES):
        now_ms += 400
        ends_ms = clock.here(now_ms + 2_000, now_ms, now_ms + TRANSIT_MS + ahead_ms) - ahead_ms
        assert now_ms + 2_000 - 15 <= ends_ms <= now_ms + 2_000 + TRANSIT_MS
    assert "different boot clocks" in caplog.text


def test_a_clock_that_drifts_is_followed() -> None:
    clock, now_ms = SidecarClock(), HOUR_MS
    clock.welcomed(now_ms, now_ms + 5_000, 0.010)
    for step in range(10_000):
        now_ms += 400
        ahead_ms = 5_000 - step  # 0.25 %
        ends_ms = clock.here(now_ms + 2_000, now_ms, now_ms + TRANSIT_MS + ahead_ms) - ahead_ms
    assert now_ms + 2_000 - 100 <= ends_ms <= now_ms + 2_000 + TRANSIT_MS


@pytest.mark.parametrize("took_s", [0.001, 30.0])
def test_a_shared_clock_needs_no_conversion(took_s: float) -> None:
    clock = SidecarClock()
    clock.welcomed(HOUR_MS, HOUR_MS + int(took_s * 1_000), took_s)
    assert clock.here(HOUR_MS + 2_000, HOUR_MS + 50, HOUR_MS + 90) == HOUR_MS + 2_000


def test_an_offset_that_a_slow_welcome_hides_extends_no_lease() -> None:
    clock, behind_ms = SidecarClock(), 1_000
    clock.welcomed(HOUR_MS, HOUR_MS + 3_000 - behind_ms, 3.010)
    written_ms = HOUR_MS + 3_200
    ends_ms = clock.here(written_ms + 2_000, written_ms, written_ms + TRANSIT_MS - behind_ms)
    assert ends_ms + behind_ms == written_ms + 2_000 + TRANSIT_MS


def test_leases_of_a_sidecar_that_reports_no_clock_are_not_converted() -> None:
    clock = SidecarClock()
    clock.welcomed(0, HOUR_MS, 0.010)
    assert clock.here(7_000, 0, HOUR_MS) == 7_000


@pytest.mark.parametrize("ahead_ms", [HOUR_MS, -HOUR_MS])
async def test_messages_run_until_the_lease_ends_with_any_clock_offset(
    monkeypatch: pytest.MonkeyPatch, eventually: Eventually, ahead_ms: int
) -> None:
    ours = _fake.boottime_ms
    monkeypatch.setattr(_fake, "boottime_ms", lambda: ours() + ahead_ms + 100 * HOUR_MS)
    async with (
        FakeSidecar(partitions=2) as sidecar,
        Worker(echo, sidecar.address),
        Client(sidecar.address) as client,
    ):
        sidecar.set_lease(60_000)
        assert (await client.send(partition=0, payload="a", timeout=5)).payload == b"a"
        sidecar.set_lease(-1)
        waiting = asyncio.create_task(client.send(partition=0, payload="b"))
        await eventually(lambda: sidecar.running_count == 1)
        await sidecar.move(1)  # its frames follow the message on the worker's stream
        assert sidecar.running_count == 1, "the lease is over"
        sidecar.set_lease(60_000)
        assert (await waiting).payload == b"b"


@pytest.mark.parametrize("ahead_ms", [0, HOUR_MS])
async def test_a_pause_of_the_worker_at_its_welcome_extends_no_lease(
    monkeypatch: pytest.MonkeyPatch, eventually: Eventually, ahead_ms: int
) -> None:
    """A process can be preempted between its readings of the loop's clock and the boot clock."""
    loop = asyncio.get_running_loop()
    boot_ns, loop_s = _values.lease_clock_ns, loop.time

    def read_after_a_pause() -> int:
        monkeypatch.setattr(_values, "lease_clock_ns", lambda: boot_ns() + PAUSE_MS * 1_000_000)
        monkeypatch.setattr(loop, "time", lambda: loop_s() + PAUSE_MS / 1000)
        return _values.boottime_ms()

    monkeypatch.setattr(attachment, "boottime_ms", read_after_a_pause)
    monkeypatch.setattr(_fake, "boottime_ms", lambda: _values.boottime_ms() + ahead_ms)
    async with FakeSidecar(partitions=1) as sidecar, Worker(echo, sidecar.address) as worker:
        await sidecar.wait_started()
        runners = worker._attachment.runners
        before_ms = runners.lease_until_ms
        sidecar.set_lease(60_000)
        ends_ms = _values.boottime_ms() + 60_000
        await eventually(lambda: runners.lease_until_ms < before_ms)
        assert runners.lease_until_ms <= ends_ms
