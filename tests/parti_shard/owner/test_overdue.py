"""When the handlers of a worker count as hanging, which a liveness probe may ask."""

from itertools import count, product

import pytest

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import WorkerId
from parti_shard.owner.overdue import OVERDUE_MS
from tests.parti_shard.router_fakes import (
    OTHER,
    WORKER,
    forward,
    make_bench,
    worker_failed,
    worker_ok,
)

TIMEOUT_MS = 1_000


class Pod:
    """A member whose worker runs keys independently, and has started these partitions."""

    def __init__(self, partitions):
        self.bench, self._ids = make_bench(partitions=8), count(1)
        self.bench.router.attach_worker(WORKER, "w", 100, 10, self.bench.now_ms, key_order=True)
        for partition in range(partitions):
            self.bench.serve(partition)

    def deliver(self, partition):
        number = next(self._ids)
        batch = forward(b"", epoch=1, first=number, partition=partition, timeout_ms=TIMEOUT_MS)
        batch.keys = [b"%d" % number]
        self.bench.arrive(batch)
        [(delivery, _)] = self.bench.delivered()
        return delivery

    def succeed(self, partition):
        self.bench.worker_sends(worker_ok(self.deliver(partition)))

    def hung_after(self, wait_ms=TIMEOUT_MS + OVERDUE_MS):
        self.bench.tick(wait_ms)
        return self.bench.router.hung_partitions()


@pytest.mark.parametrize(("hanging", "working"), list(product(range(4), repeat=2)))
@pytest.mark.parametrize("idle", [0, 2])
def test_most_of_the_partitions_in_use_must_hang(hanging, working, idle):
    pod = Pod(hanging + working + idle)
    for partition in range(hanging + working + idle):
        pod.succeed(partition)
    for partition in range(hanging):
        pod.deliver(partition)
    assert not pod.hung_after(TIMEOUT_MS + OVERDUE_MS - 1_000)
    for partition in range(hanging, hanging + working):
        pod.succeed(partition)
    assert pod.hung_after(1_000) == set(range(hanging) if hanging > working else ())


def test_one_stuck_key_of_the_only_partition_does_not_count_until_the_others_hang():
    pod = Pod(1)
    pod.deliver(0)
    pod.bench.tick(TIMEOUT_MS)
    pod.succeed(0)
    assert not pod.hung_after(60_000)
    pod.deliver(0)
    assert pod.hung_after() == {0}


def test_a_worker_that_only_refuses_expired_messages_still_hangs():
    pod = Pod(1)
    pod.deliver(0)
    pod.bench.tick(TIMEOUT_MS)
    expired = Failure(Reason.DEADLINE_EXCEEDED, Executed.NO)
    pod.bench.worker_sends(worker_failed(pod.deliver(0), failure=expired))
    assert pod.hung_after() == {0}


@pytest.mark.parametrize("end", ["moved away", "worker gone", "worker replaced"])
def test_a_pod_whose_worker_has_no_partitions_or_is_new_does_not_hang(end):
    pod = Pod(1)
    pod.deliver(0)
    assert pod.hung_after()
    if end == "moved away":
        pod.bench.grant(0, OTHER)
    elif end == "worker gone":
        pod.bench.router.detach_worker(WORKER, pod.bench.now_ms)
    else:
        pod.bench.attach(WorkerId(WORKER + 1))
    assert not pod.hung_after(0)
