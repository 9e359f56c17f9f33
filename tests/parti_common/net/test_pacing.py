"""Timeouts and the limit on handshakes, in virtual time, with and without a lagging loop."""

import asyncio
import math

import pytest

from parti_common.net.pacing import (
    CHECK_EVERY_S,
    HANDSHAKES_MIN,
    HOLD_CHECKS,
    HandshakeQueue,
    own_lag,
    patient_timeout,
)
from tests.parti_operator.virtual_time import run_virtual

PERIOD_S = 0.1


def now_s():
    return asyncio.get_running_loop().time()


def block(seconds):
    """Let the time pass without running the loop."""
    asyncio.get_running_loop()._jumping.now_s += seconds


def throttle():
    """From now on, let the loop run only once in each period, as under a used-up CPU quota."""
    block(PERIOD_S)
    asyncio.get_running_loop().call_soon(throttle)


async def time_until_timeout(seconds):
    began_s = now_s()
    with pytest.raises(TimeoutError):
        async with patient_timeout(seconds):
            await asyncio.Future()
    return now_s() - began_s


@pytest.mark.parametrize("blocked_s", [0, 0.03, 0.3, 5, 600])
def test_a_timeout_is_postponed_by_the_lag_and_no_more(blocked_s):
    async def main():
        asyncio.get_running_loop().call_later(0.25, block, blocked_s)
        return await time_until_timeout(0.5)

    assert run_virtual(main()) == pytest.approx(0.5 + blocked_s, abs=2 * CHECK_EVERY_S)


def test_a_timeout_passes_even_if_the_lag_never_ends():
    async def main():
        throttle()
        return await time_until_timeout(0.5), own_lag().is_recent

    waited_s, is_recent = run_virtual(main())
    assert 2 < waited_s < 6
    assert is_recent


@pytest.mark.parametrize(("blocked_s", "is_recent"), [(0.1, False), (0.3, True)])
def test_one_short_pause_is_no_recent_lag(blocked_s, is_recent):
    async def main():
        asyncio.get_running_loop().call_later(0.25, block, blocked_s)
        await time_until_timeout(0.5)
        return own_lag().is_recent

    assert run_virtual(main()) is is_recent


def test_lag_does_not_revive_a_timeout_that_was_switched_off():
    async def main():
        async with patient_timeout(0.5) as timeout:
            timeout.reschedule(None)
            block(1)
            await asyncio.sleep(5)
        return timeout.expired()

    assert not run_virtual(main())


async def starts_of(durations_s):
    """Queue handshakes that take this long; return when each began, and how many ran by then."""
    queue, began_s, starts, running = HandshakeQueue(), now_s(), [], set()

    async def handshake(number, seconds):
        async with queue.turn():
            running.add(number)
            starts.append((now_s() - began_s, len(running), number))
            await asyncio.sleep(seconds)
            running.remove(number)

    await asyncio.gather(*(handshake(*each) for each in enumerate(durations_s)))
    assert [number for *_, number in starts] == list(range(len(durations_s)))
    return starts


@pytest.mark.parametrize("members", [3, 9, 30, 200])
def test_a_silent_third_at_the_head_of_the_queue_holds_up_the_others_for_a_few_checks(members):
    silent = members // 3
    starts = run_virtual(starts_of([2] * silent + [0] * (members - silent)))
    assert starts[-1][0] <= math.ceil(math.log2(silent)) * CHECK_EVERY_S + 1e-6


def test_a_lagging_process_runs_few_handshakes_at_once():
    async def main():
        throttle()
        return await starts_of([0.5] * 30)

    assert max(running for _, running, _ in run_virtual(main())) == HANDSHAKES_MIN


def test_checks_that_are_on_time_until_the_quota_is_used_up_do_not_raise_the_limit():
    def use_up_quota():
        block(PERIOD_S / 2)
        asyncio.get_running_loop().call_later(PERIOD_S / 2, use_up_quota)

    async def main():
        asyncio.get_running_loop().call_later(CHECK_EVERY_S / 2, use_up_quota)
        return await starts_of([0.5] * 30)

    assert max(running for _, running, _ in run_virtual(main())) == HANDSHAKES_MIN


def test_silent_peers_do_not_block_a_lagging_process_until_their_timeouts():
    async def main():
        throttle()
        return await starts_of([60] * HANDSHAKES_MIN + [0])

    assert run_virtual(main())[-1][0] < (2 * HOLD_CHECKS + 8) * PERIOD_S


def test_a_cancelled_wait_leaves_the_queue_and_no_timer_remains():
    async def main():
        queue = HandshakeQueue()

        async def handshake():
            async with queue.turn():
                await asyncio.Future()

        tasks = [asyncio.create_task(handshake()) for _ in range(9)]
        await asyncio.sleep(CHECK_EVERY_S / 2)
        assert len(queue.waiting) == len(tasks) - HANDSHAKES_MIN
        for task in tasks:
            task.cancel()
        await asyncio.sleep(1)
        assert not queue.waiting
        await asyncio.Future()

    with pytest.raises(RuntimeError, match="nothing is scheduled"):
        run_virtual(main())
