"""Which partitions count as loading at a worker that may be lost now."""

from parti_shard.ids import WorkerId
from parti_shard.messages.batches import WorkerInput
from parti_shard.owner.loading import Loading
from tests.parti_shard.router_fakes import WORKER, forward, make_bench, worker_ok


def attached():
    bench = make_bench(partitions=8)
    bench.router.attach_worker(WORKER, "w", 100, 10, bench.now_ms)
    return bench


def deliver(bench, partition, number, epoch=1):
    bench.arrive(forward(b"", epoch=epoch, first=number, partition=partition))
    [(delivery, _)] = bench.delivered()
    return delivery


def test_a_call_is_a_possible_load_until_one_has_succeeded_in_its_epoch():
    bench = attached()
    for partition in range(3):
        bench.serve(partition)
    bench.worker_sends(worker_ok(deliver(bench, 0, 1)))
    deliver(bench, 0, 2)
    deliver(bench, 1, 3)
    assert bench.router.worker_loading(WORKER) == Loading(first_call=frozenset({1}))


def test_a_new_epoch_has_a_first_call_again():
    bench = attached()
    epoch = bench.serve(0)
    bench.worker_sends(worker_ok(deliver(bench, 0, 1)))
    deliver(bench, 0, 2, bench.serve(0))
    assert bench.router.worker_loading(WORKER) == Loading(first_call=frozenset({0}))
    assert bench.table.epoch[0] > epoch


def test_a_preparation_counts_from_its_order_until_its_report():
    bench = attached()
    bench.router.warm.describe_worker("", prepares=True)
    bench.router.warm.prepare(5, 1 << 30, lambda: None)
    assert bench.router.worker_loading(WORKER) == Loading()
    bench.router.take_worker(WORKER, bench.now_ms)
    assert bench.router.worker_loading(WORKER) == Loading(preparing=frozenset({5}))
    bench.worker_sends(WorkerInput(prepared=[5]))
    assert bench.router.worker_loading(WORKER) == Loading()


def test_a_worker_that_is_replaced_or_stops_is_not_lost():
    bench = attached()
    bench.serve(0)
    assert bench.router.worker_loading(WorkerId(WORKER + 1)) is None
    bench.worker_sends(WorkerInput(closing=True))
    assert bench.router.worker_loading(WORKER) is None
