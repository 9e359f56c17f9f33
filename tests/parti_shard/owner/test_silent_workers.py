"""A silent worker's lease ends when it is dropped, and not before."""

import pytest

from parti_shard.owner.departure import Departure, Liveness
from tests.parti_shard.router_fakes import WORKER, Bench, make_bench

RENEW_MS, SILENCE_MS = 400, 5_000


def silent(lease_ms: int, for_ms: int) -> tuple[Bench, list[int]]:
    """Return a member whose worker has been silent for a time, and the ends of its leases."""
    bench = make_bench()
    bench.lease(lease_ms)
    bench.attach()
    bench.serve(0)
    ends_ms = [bench.now_ms + lease_ms]
    bench.router.worker_silent(WORKER, bench.now_ms + SILENCE_MS, bench.now_ms)
    for waited_ms in range(100, for_ms + 1, 100):
        assert max(ends_ms) > bench.now_ms, "a worker that answers now would lack a lease"
        bench.tick(100)
        if waited_ms % RENEW_MS == 0:
            bench.lease(lease_ms)
        if until_ms := bench.orders().lease_until_ms:
            ends_ms.append(until_ms)
    return bench, ends_ms


@pytest.mark.parametrize(("lease_ms", "waited_ms"), [(700, 0), (2_000, 0), (8_000, 3_000)])
def test_the_partitions_of_a_silent_worker_move_when_it_is_dropped(lease_ms, waited_ms):
    bench, ends_ms = silent(lease_ms, SILENCE_MS)
    assert ends_ms == sorted(ends_ms)
    assert ends_ms[-1] == bench.now_ms + waited_ms
    bench.router.detach_worker(WORKER, bench.now_ms, Departure(liveness=Liveness.SILENT))
    if waited_ms:
        bench.tick(waited_ms - 1)
        assert bench.router.take_released() == []
        bench.tick(1)
    assert bench.router.take_released() == [(0, 1)]


def test_a_worker_that_answers_in_time_gets_the_whole_lease_immediately():
    bench, _ = silent(2_000, 4_400)
    bench.router.worker_silent(WORKER, 0, bench.now_ms)
    assert bench.orders().lease_until_ms == bench.now_ms + 2_000
    assert bench.router.take_released() == []
