"""Overload protection fails no work that plain queues serve, in any of the product's queues.

`PARTI_SEED=0-1999` runs a range of seeds, and `PARTI_SEED=7` replays one.
"""

from __future__ import annotations

import random
import sys
from functools import partial

import pytest

from tests.overload import cases, entity_queues, harm, queues
from tests.overload.workloads import Caller, Job
from tests.support.seeds import chosen_seeds

# Entities cost ten times as much as the others, so they get a third as many seeds.
QUEUES = (*entity_queues.QUEUES, *queues.QUEUES * 3)
PAIRS = [(queue, check) for queue in QUEUES for check in harm.PROPERTIES]
PAIRS += [(queue, harm.shared_calls) for queue in entity_queues.ROUTED]
PAIRS += 4 * [
    (queues.WideGateway, harm.tenants),
    (queues.WideHttpWorker, harm.tenants),
    (queues.UntimedGateway, harm.hang_ups),
    (queues.SlowReader, harm.reply_sizes),
]
PAIRS += 2 * [(queues.GrpcGateway, check) for check in (harm.early_cancels, harm.slow_timeouts)]
SEEDS = chosen_seeds(len(PAIRS), new=2_000)


def name_of(seed):
    queue, check = PAIRS[seed % len(PAIRS)]
    return f"{seed}-{queue.__name__}-{check.__name__}"


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", SEEDS, ids=name_of)
def test_the_protection_does_no_harm(seed):
    queue, check = PAIRS[seed % len(PAIRS)]
    if issubclass(queue, entity_queues.Hosted) and sys.platform != "linux":
        pytest.skip("virtual time needs a loopback that delivers at once")
    if check is harm.recovery:
        check = partial(check, kills=queue.kill is not None)
    if check is harm.overload and queue is queues.EventLoop:
        check = partial(check, onset=7)  # the loop records no times before its first miss
    case = check(random.Random(seed), queue.slots, partial(queues.play, queue))
    try:
        queues.play(queue, case.callers)
        case.check(queue)
    except AssertionError as error:
        error.add_note(f"replay: PARTI_SEED={seed}; {case.about}")
        raise


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(6, new=100))
def test_callers_leave_room_for_their_callees(seed):
    queue = entity_queues.RoutedNested
    case = harm.waiting_callers(random.Random(seed), queue.slots, None)
    queues.play(queue, case.callers)
    case.check(queue)


@pytest.mark.slow
def test_a_long_backlog_of_an_entity_that_fits_is_served_whole_and_in_order():
    batch = Caller("batch", [Job("0", 0, 18, 0.1) for _ in range(140)])
    later = Caller("later", [Job("0", 1 + number / 8, 30, 0.1) for number in range(130)])
    calls = queues.play(entity_queues.Entity, [batch, later])
    harm.Case("a batch, then patient calls", [batch, later], calls).check(entity_queues.Entity)


@pytest.mark.slow
def test_timeouts_do_not_reorder_handlers_that_end_together():
    queue = queues.HttpWorker
    case = harm.fitting(random.Random(27010500676), queue.slots, partial(queues.play, queue))
    queues.play(queue, case.callers)
    case.check(queue)


@pytest.mark.slow
def test_the_cases_for_go_and_typescript_are_current():
    assert cases.PATH.read_text() == cases.text(), "run: python -m tests.overload.cases"


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", [9, 17, 75, 160])
def test_expired_calls_do_not_count_as_the_event_loops_work(seed):
    play = partial(queues.play, queues.EventLoop)
    case = harm.recovery(random.Random(seed), 1, play)
    assert (case.about[:11], case.callers[-1].calls[0].timeout_s) == ("closed loop", 0.1)
    play(case.callers)
    assert [call for call in case.kept if not call.timely] == []
