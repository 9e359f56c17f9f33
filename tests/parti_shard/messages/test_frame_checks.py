"""The router reads a frame's arrays by position, so only its checks keep unequal lengths out."""

import pytest

from parti_shard.errors import MalformedFrameError
from parti_shard.ids import BY_KEY
from parti_shard.messages.batches import (
    ForwardBatch,
    ResultBatch,
    SendBatch,
    WorkerInput,
    WorkerResults,
)
from tests.parti_shard.router_fakes import OTHER, Bench, serving


def _from_worker(bench: Bench, results: WorkerResults) -> None:
    bench.worker_sends(WorkerInput(results=results))


# Each kind of frame with its entry, and one element of each array besides the ids.
FRAMES = {
    SendBatch: (Bench.send, [BY_KEY, b"key", b"payload", 1_000]),
    ForwardBatch: (Bench.arrive, [0, 1, b"key", b"payload", 1_000]),
    ResultBatch: (Bench.results, [1, b"payload"]),
    WorkerResults: (_from_worker, [b"payload"]),
}


@pytest.mark.parametrize("length", [1, 3])
@pytest.mark.parametrize(
    ("kind", "odd"), [(kind, at) for kind, (_, row) in FRAMES.items() for at in range(len(row))]
)
def test_a_frame_with_a_shorter_or_longer_array_is_refused_whole(kind, odd, length):
    bench, (enter, row) = serving(), FRAMES[kind]
    bench.router.peer_up(OTHER, bench.now_ms)
    arrays = [[value] * (length if at == odd else 2) for at, value in enumerate(row)]
    with pytest.raises(MalformedFrameError, match="length"):
        enter(bench, kind([1, 2], *arrays))
    assert bench.delivered() == []
    enter(bench, kind([1, 2], *([value] * 2 for value in row)))  # its ids are still unused
