"""The window of an application's answers, and which failures of messages count in it."""

from random import Random

import pytest

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.messages.batches import CANCEL, SendBatch
from parti_shard.messages.recent_calls import FAILING_KEYS_MAX, WINDOW_S, RecentCalls
from tests.parti_shard.router_fakes import WORKER, send, serving, worker_failed


def raised(text="ValueError: a bug", **more):
    return Failure(Reason.HANDLER_FAILED, Executed.YES, text, **more)


def totals_after(bench, failure):
    bench.router.worker_input(WORKER, worker_failed(1, failure=failure), bench.now_ms)
    return bench.router.recent_calls.totals()


@pytest.mark.parametrize("seed", range(3))
def test_the_totals_equal_those_of_a_list_of_all_answers(seed):
    random, recent, now_ms = Random(seed), RecentCalls(), 0
    answers = []  # the second of each, and its key if it failed
    for _ in range(300):
        now_ms += random.choices([0, 300, 1_000, 29_000, 90_000], [20, 40, 60, 1, 1])[0]
        batch = [random.choice([0, random.randint(1, 20)]) for _ in range(random.randrange(4))]
        answers += [(now_ms // 1000, key) for key in batch]
        recent.add_answers(len(batch), now_ms)
        recent.add_failures(sum(map(bool, batch)), filter(None, batch))
        window = [key for at_s, key in answers if at_s > answers[-1][0] - WINDOW_S]
        assert recent.totals() == (len(window), sum(map(bool, window)), len({*window} - {0}))


def test_only_the_newest_keys_are_kept():
    recent, count = RecentCalls(), 3 * FAILING_KEYS_MAX
    for now_ms in (0, 60_000):
        recent.add_answers(count, now_ms)
        recent.add_failures(count, range(now_ms, now_ms + count))
        assert recent.totals() == (count, count, FAILING_KEYS_MAX)


@pytest.mark.parametrize(
    ("failure", "count"),
    [
        (raised(), 1),
        (raised(indirect=True), 0),
        (raised("NotExecuted: OVERLOADED (executed: NO): its owner still runs version 1"), 0),
        (raised("no order: parti: DEADLINE_EXCEEDED (executed: unknown): too late"), 0),
        (raised("ApplicationError: Till.act: PartiError: too late"), 0),
        (raised("TimeoutError: Till.add ran longer than 30 s"), 0),
        (raised("ApplicationError: Till.add: Error: Till.add has timed out"), 0),
        (raised("query: context deadline exceeded"), 0),
        (Failure(Reason.DEADLINE_EXCEEDED, Executed.NO), 0),
        (Failure(Reason.STALE_EPOCH, Executed.NO), 0),
        (Failure(Reason.CANCELLED, Executed.UNKNOWN), 0),
    ],
)
def test_only_a_handlers_own_failure_counts(failure, count):
    bench = serving()
    bench.send(send(b"a"))
    assert bench.delivered()
    assert totals_after(bench, failure) == (1, count, count)
    is_inconclusive = not count and failure.reason is not Reason.CANCELLED
    assert bench.router.recent_calls.inconclusive() == is_inconclusive


@pytest.mark.parametrize("how", ["deadline", "reader leaves"])
def test_a_failure_does_not_count_once_its_caller_has_stopped_waiting(how):
    bench = serving()
    bench.send(SendBatch(**send(b"a", timeout_ms=100).fields() | {"stream_at": [0]}))
    assert bench.delivered()
    if how == "deadline":
        bench.now_ms += 100
    else:
        bench.send(SendBatch(**send().fields() | {"windows": {1: CANCEL}}))
    assert totals_after(bench, raised()) == (1, 0, 0)
