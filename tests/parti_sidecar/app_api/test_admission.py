"""A worker's stream reads the clock itself, although `settle` reuses the time of a frame (G1)."""

from unittest.mock import Mock

import pytest

from parti_common.streams.packed import pack
from parti_proto import app_pb2
from parti_sidecar.app_api.worker_stream import AttachedWorker
from parti_sidecar.driver.writers import Writers
from parti_sidecar.rpc.meter import RpcMeter
from tests.parti_shard.router_fakes import WORKER, forward, make_bench

LEASE_MS = 1_000


@pytest.mark.parametrize(("pause_ms", "admitted"), [(LEASE_MS - 1, [b"next"]), (LEASE_MS, [])])
async def test_a_pause_after_the_arrival_of_a_frame_counts_against_the_lease(pause_ms, admitted):
    bench, wire, frames = make_bench(), Mock(silence_left_ms=lambda: 0), []
    bench.lease(LEASE_MS)
    writers = Writers(lambda: bench.now_ms, Mock())
    writers.router = bench.router
    sidecar = Mock(
        now_ms=lambda: bench.now_ms,
        settle=lambda now_ms=None: writers.settle(now_ms),
        add_writer=writers.wakes.__setitem__,
        new_worker_id=lambda: WORKER,
    )
    worker = AttachedWorker(sidecar, bench.router, RpcMeter(), Mock(), wire, app_pb2.Welcome())
    worker.begin(app_pb2.Hello(name="worker", credits=1, partition_credits=1))
    assert worker.take().HasField("welcome")
    bench.arrive(forward(b"first", b"next", epoch=bench.serve(0), first=1))
    [(first, _)] = bench.delivered()

    def pause_and_take():
        bench.now_ms += pause_ms
        frames.extend(iter(worker.take, None))

    wire.wake.side_effect = pause_and_take
    worker.received_packed(pack(([first], [], [b"returns the credit"])))
    assert [payload for frame in frames for payload in frame.deliver.payload] == admitted
