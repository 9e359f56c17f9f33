"""G8 in virtual time for plain Python handlers, whose backlog exceeds their worker's credits."""

import heapq
import random
from types import SimpleNamespace

import pytest

from parti._limits import HANDLER_THREADS
from parti._serving.threads.thread_jobs import ThreadJobs
from tests.overload.cluster import _SHED, Cluster, Message, Worker
from tests.overload.judge import arrivals_s, assert_useful
from tests.overload.mixes import KEYS

WORK_S, TIMEOUT_S, END_S = 0.05, 1, 2.5
NOT_CANCELLED = SimpleNamespace(set_running_or_notify_cancel=lambda: True)


class ThreadWorker(Worker):
    """Runs each message in one of the threads that the SDK's own queue hands out."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.jobs, self.threads = ThreadJobs(HANDLER_THREADS), []

    def step(self, now_ms):
        while self.threads and self.threads[0][0] <= now_ms:
            _, item_id, thread = heapq.heappop(self.threads)
            self.jobs.end(thread, now_ms)
            self._answer(item_id)
        while len(self.threads) < HANDLER_THREADS and (
            job := self.jobs.start(thread := object(), now_ms)
        ):
            job.call.ran = next(self.cluster.starts)
            heapq.heappush(self.threads, (now_ms + round(job.call.work_s * 1000), job.id, thread))
        super().step(now_ms)

    def _accept(self, batch, now_ms):
        rows = zip(batch.ids, batch.payloads, batch.timeouts_ms, strict=True)
        for item_id, payload, left_ms in rows:
            job = SimpleNamespace(
                id=item_id,
                call=self.cluster.messages[int(payload)],
                future=NOT_CANCELLED,
                fail=lambda _, item_id=item_id: self._answer(item_id, failure=_SHED),
            )
            job.message = SimpleNamespace(
                key=payload, deadline_ms=now_ms + left_ms, _timeout_ms=left_ms, chain=""
            )
            self.jobs.add(job)

    def _expire(self, now_ms):
        self.jobs.expire(now_ms)


@pytest.mark.slow
@pytest.mark.parametrize("partitions", [1, 64], ids=["at the origin", "at the owner"])
def test_a_backlog_in_the_sidecar_is_refused_well_before_its_deadline(partitions):
    """A refusal in the last moment reaches a real caller too late, and its outcome is unknown."""
    rng, keys = random.Random(1), [key for n in range(partitions) for key in KEYS[3 * n + 1]]
    times_s = arrivals_s(rng, 10 * HANDLER_THREADS / WORK_S, 0, END_S)
    calls = [Message(rng.choice(keys), at_s, TIMEOUT_S, WORK_S) for at_s in times_s]
    Cluster(calls, "key", 1_024, [], ThreadWorker).run()
    assert_useful(calls, HANDLER_THREADS, TIMEOUT_S, END_S)
    settled = [call for call in calls if call.sent_s > TIMEOUT_S]
    late = [call for call in settled if not call.timely and call.took_s > 0.95 * TIMEOUT_S]
    assert len(late) < 0.02 * len(settled)
