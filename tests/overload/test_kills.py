"""Workers that die with a backlog: from outside, or by one call. `PARTI_SEED=N` replays a run."""

import random
from collections import deque

import pytest

from parti_shard.messages.batches import WorkerInput, WorkerLoad, WorkerResults
from tests.overload.cluster import STEP_MS, Cluster, Message, Worker
from tests.overload.judge import UNKNOWN, summary
from tests.overload.mixes import KEYS
from tests.support.seeds import chosen_seeds

SEEDS = chosen_seeds(12, new=50)
FATAL = b"fatal"
PARTITIONS = (0, 3, 6)  # of member 1. They move to the other of members 1 and 2 at each death.


class MortalWorker(Worker):
    """Reports its load, holds answers back as a commit does, and restarts at once after a death."""

    def __init__(self, cluster, router, concurrency, credits_):
        super().__init__(cluster, router, concurrency, credits_)
        self.credits, self.seconds, self.unsent, self.held = credits_, {}, deque(), {}

    def step(self, now_ms):
        cluster = self.cluster
        while self.unsent and self.unsent[0][0] <= now_ms:
            _, item_id, reply, failure = self.unsent.popleft()
            del self.held[item_id]
            super()._answer(item_id, reply, failure)
        super().step(now_ms)
        for *_, lane in self.running:
            self.seconds[lane.partition] = self.seconds.get(lane.partition, 0) + STEP_MS / 1000
        is_killed = self.running and cluster.kills_ms and cluster.kills_ms[0] <= now_ms
        ending = [each for ends_ms, *_, each, _ in self.running if ends_ms <= now_ms + STEP_MS]
        is_crashing = any(message.reply == FATAL for message in ending)
        if is_killed or is_crashing:
            del cluster.kills_ms[:1]
            self._die(now_ms)
        elif now_ms % 1_000 == 0 and self.seconds:
            load, self.seconds = WorkerLoad([*self.seconds], [*self.seconds.values()]), {}
            self.router.worker_input(1, WorkerInput(load=load), now_ms)

    def _accept(self, batch, now_ms):
        for item_id, payload in zip(batch.ids, batch.payloads, strict=True):
            self.held[item_id] = self.cluster.messages[int(payload[:8])]
        super()._accept(batch, now_ms)

    def _answer(self, item_id, reply=b"", failure=None):
        self.unsent.append((self.cluster.now_ms + self.cluster.commit_ms, item_id, reply, failure))

    def _die(self, now_ms):
        self.cluster.deaths += 1
        while self.held:
            self.held.popitem()[1].ran = 0
        self.router.detach_worker(1, now_ms)
        self.lanes, self.running, self.results = {}, [], WorkerResults([], [])
        self.seconds, self.unsent = {}, deque()
        key_order = self.concurrency == "key"
        self.router.attach_worker(1, "app", self.credits, 256, now_ms, key_order=key_order)


class MortalCluster(Cluster):
    def __init__(self, messages, concurrency, commit_ms, kills_ms=()):
        super().__init__(messages, concurrency, 1_024, [], MortalWorker)
        self.commit_ms, self.kills_ms, self.deaths = commit_ms, list(kills_ms), 0


def backlogs(rng, work_s):
    """Return, for each partition, calls of one key that take 6 s, from callers at two members."""
    return [
        Message(KEYS[each][0], 0.1, 60, work_s, client=(rng.choice((1, 3)), "a"), idempotent=True)
        for each in PARTITIONS
        for _ in range(round(6 / work_s))
    ]


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", SEEDS)
def test_kills_from_outside_end_no_call_that_only_waited(seed):
    rng = random.Random(seed)
    calls = backlogs(rng, work_s := rng.choice((0.1, 0.2, 0.5)))
    first_ms = rng.randint(1_100, 2_500)
    kills_ms = first_ms, first_ms + rng.randint(1_500, 2_500)
    cluster = MortalCluster(calls, rng.choice(("partition", "key")), rng.choice((0, 20)), kills_ms)
    cluster.run()
    assert cluster.deaths == 2
    # At most the calls of one second, which the sidecar cannot tell from those that ran.
    failed = sum(not call.timely for call in calls)
    assert failed <= len(PARTITIONS) * (1 + 0.5 / work_s), summary(calls)


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", SEEDS)
def test_a_fatal_call_within_a_backlog_is_found(seed):
    rng = random.Random(seed)
    calls = backlogs(rng, rng.choice((0.01, 0.05, 0.2)))
    fatal = rng.choice(calls)
    fatal.reply, fatal.work_s = FATAL, rng.choice((0.01, 1.5))
    cluster = MortalCluster(calls, rng.choice(("partition", "key", "free")), rng.choice((0, 20)))
    cluster.run()
    assert (fatal.outcome, fatal.detail) == (UNKNOWN, "HANDLER_FAILED")
    assert cluster.deaths <= 3


@pytest.mark.parametrize(
    ("concurrency", "work_s", "commit_ms", "position"),
    [("partition", 0.2, 20, 5), ("key", 0.02, 60, 70), ("free", 5, 0, 20)],
    ids=["behind an unsent answer", "behind uncommitted turns", "beside long calls"],
)
def test_a_fatal_call_that_looks_like_a_waiting_one_ends_only_two_workers(
    concurrency, work_s, commit_ms, position
):
    calls = [Message(KEYS[0][0], 0.1, 60, work_s, idempotent=True) for _ in range(position + 5)]
    calls[position].reply, calls[position].work_s = FATAL, 1.5 if concurrency == "free" else 0.01
    cluster = MortalCluster(calls, concurrency, commit_ms)
    cluster.run()
    assert (calls[position].outcome, cluster.deaths) == (UNKNOWN, 2)
