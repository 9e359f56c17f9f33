"""A write waits for slow admission webhooks, but one that hangs costs only five seconds."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from parti_operator.kube.api import KubeError, timed_out
from parti_operator.kube.slow_writes import REPEAT_MS, SLOW_WRITES_MAX, SlowWrites
from tests.parti_operator.virtual_time import now_ms, run_virtual

HANGS = 999_000, 200
NO_BUDGET = 100, 429, "Cannot evict pod as it would violate the pod's disruption budget."


async def outcome(writes, *answers, meter=lambda _: None, may_repeat=None):
    """Return a write's duration and status, given those of its attempts; the last one repeats."""
    began_ms, left = now_ms(), list(answers)

    async def send(timeout_ms):
        takes_ms, status, *words = left.pop(0) if left[1:] else left[0]
        await asyncio.sleep(min(takes_ms, timeout_ms + 1) / 1000)
        if takes_ms > timeout_ms:
            raise timed_out(timeout_ms)
        if status != 200:
            raise KubeError(status, "Refused", "".join(words))
        return {"status": status}

    try:
        status = (await writes.write(send, "/pods", meter, may_repeat))["status"]
    except KubeError as error:
        status = error.status
    return round(now_ms() - began_ms, -2), status


CASES = {
    "quick": ([(100, 200)], (100, 200)),
    "refused": ([(100, 409), (100, 200)], (100, 409)),
    "slow webhook": ([(10_500, 200)], (10_500, 200)),
    "slowest webhook": ([(30_500, 200)], (30_500, 200)),
    "slow denial": ([(10_500, 403)], (10_500, 403)),
    "hangs once": ([HANGS, (100, 200)], (5_100, 200)),
    "hangs three times": ([HANGS, HANGS, HANGS, (100, 200)], (15_100, 200)),
    "hangs always": ([HANGS], (35_000, 0)),
    "only its answer is lost": ([HANGS, (100, 409)], (5_100, 0)),
    "lost, then forbidden": ([HANGS, (100, 403)], (5_100, 0)),
    "lost, then no budget": ([HANGS, NO_BUDGET], (5_100, 0)),
    "lost, then throttled once": ([HANGS, (100, 429), (100, 200)], (7_200, 200)),
    "lost, then no server once": ([HANGS, (100, 0), (100, 200)], (7_200, 200)),
    "lost, then throttled always": ([HANGS, (100, 429)], (35_000, 0)),
    "slow, and throttled": ([(8_000, 200), (100, 429)], (8_000, 200)),
    "slow, and a proxy fails": ([(8_000, 200), (100, 503)], (8_000, 200)),
}


@pytest.mark.parametrize(("answers", "expected"), CASES.values(), ids=CASES)
def test_a_write_ends_with_the_first_answer(answers, expected):
    async def main():
        assert await outcome(SlowWrites(), *answers) == expected
        assert len(asyncio.all_tasks()) == 1

    run_virtual(main())


METERED = {
    "quick": [200],
    "refused": [409],
    "slow webhook": [200],
    "slow denial": [403],
    "hangs once": [0, 200],
    "hangs three times": [0, 0, 0, 200],
    "hangs always": [0] * 7,
    "only its answer is lost": [0, 409],
    "slow, and throttled": [200, 429, 429],
}


@pytest.mark.parametrize("case", METERED)
def test_unanswered_attempts_are_metered_unless_the_first_is_answered(case):
    metered = []
    run_virtual(outcome(SlowWrites(), *CASES[case][0], meter=metered.append))
    assert metered == METERED[case]


@pytest.mark.parametrize(("lease_s", "expected", "statuses"), [(3, [], []), (7, [1, 0], [0, 0])])
def test_no_attempt_outlives_its_caller(lease_s, expected, statuses):
    metered = []

    async def main():
        writes, counts, began_ms = SlowWrites(), [], now_ms()
        writes.on_count = counts.append
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(lease_s):
                await outcome(writes, HANGS, meter=metered.append)
        assert round((now_ms() - began_ms) / 1000) == lease_s
        assert (len(asyncio.all_tasks()), counts) == (1, expected)
        assert metered == statuses

    run_virtual(main())


def test_a_late_write_beyond_the_limit_times_out():
    async def main():
        writes = SlowWrites()
        for _ in range(2):
            metered = []
            burst = (
                outcome(writes, (8_000, 200), meter=metered.append)
                for _ in range(SLOW_WRITES_MAX + 1)
            )
            ended = sorted(await asyncio.gather(*burst))
            assert ended == [(5_000, 0)] + [(8_000, 200)] * SLOW_WRITES_MAX
            assert metered == [0] + [200] * SLOW_WRITES_MAX

    run_virtual(main())


def test_a_refused_repeat_reports_since_when_the_write_has_failed():
    answers = [timed_out(1), timed_out(1), KubeError(409, "Conflict", "it exists")]

    async def send(timeout_ms):
        error = answers.pop(0)
        await asyncio.sleep(timeout_ms / 1000 if error.waited_ms else 0)
        raise error

    with pytest.raises(KubeError, match="it exists") as failure:
        run_virtual(SlowWrites().write(send, "/pods", lambda _: None))
    assert failure.value.waited_ms == 10_000


@pytest.mark.parametrize("repeats", [0, 2])
def test_a_write_ends_when_it_may_not_be_repeated(repeats):
    may_repeat, metered = AsyncMock(side_effect=[True] * repeats + [False]), []
    write = outcome(SlowWrites(), (25_000, 200), meter=metered.append, may_repeat=may_repeat)
    assert run_virtual(write) == (5_000 * (repeats + 1), 0)
    assert metered == [0] * (repeats + 1)


@pytest.mark.parametrize(("takes_ms", "expected"), [(4_900, []), (5_100, [1, 0])])
def test_only_a_late_write_is_logged_and_makes_room(takes_ms, expected, caplog):
    writes, counts = SlowWrites(), []
    writes.on_count = counts.append
    run_virtual(outcome(writes, (takes_ms, 200)))
    assert (counts, bool(caplog.records)) == (expected, bool(expected))


def test_the_first_attempts_answer_precedes_the_conflict_that_it_causes():
    stored = asyncio.Event()

    async def send(timeout_ms):
        if timeout_ms == REPEAT_MS:
            stored.set()
            raise KubeError(409, "Conflict", "it exists")
        await stored.wait()
        return {"kind": "Pod"}

    async def main():
        written = SlowWrites().write(send, "/pods", lambda _: None)
        return await asyncio.gather(written, return_exceptions=True)

    assert run_virtual(main()) == [{"kind": "Pod"}]
