"""One stream to the store: how answers are framed, and when it stops reading from the client."""

import asyncio
from collections.abc import Iterator

import pytest

from parti.testing._store import FakeStore
from parti_kv.limits import STORE_BYTES_MAX, VALUE_BYTES_MAX
from parti_proto import kv_pb2
from parti_shard.errors import Failure
from parti_sidecar.kv_api import stream
from parti_sidecar.kv_api.stream import KvStream
from parti_sidecar.rpc.meter import RpcMeter

LARGE = bytes(VALUE_BYTES_MAX)
FRAME_BYTES_MAX = 4 << 20  # the default receive limit of a gRPC client


class Wire:
    """A transport that takes no frames unless the test does."""

    def __init__(self) -> None:
        self.held = False

    def wake(self) -> None:
        pass

    def finish(self, failure: Failure | None = None) -> None:
        pass

    def hold(self) -> None:
        self.held = True

    def resume(self) -> None:
        self.held = False


class Bench:
    """A store and one stream to it."""

    def __init__(self) -> None:
        self.store = FakeStore(STORE_BYTES_MAX)
        self.wire = Wire()
        self.stream = KvStream(self.store, self.store, RpcMeter(), self.wire)
        assert self.stream.take() == kv_pb2.KvAnswers(
            welcome=kv_pb2.KvWelcome(protocol_version=1, window=1_024, reads_max=4_096)
        )

    async def ask(self, frame: kv_pb2.KvFrame) -> None:
        """Send a frame, and let the store answer it."""
        self.stream.received(frame)
        await asyncio.sleep(0)

    def answers(self) -> Iterator[kv_pb2.KvAnswers]:
        while (frame := self.stream.take()) is not None:
            assert frame.ByteSize() < FRAME_BYTES_MAX
            yield frame


@pytest.fixture
async def bench() -> Bench:
    made = Bench()
    await made.ask(kv_pb2.KvFrame(seq=[0, 1], key=[b"large", b"small"], value=[LARGE, b"s"]))
    assert [list(frame.revision) for frame in made.answers()] == [[1, 2]]
    return made


@pytest.mark.parametrize("stale", [False, True], ids=["latest", "stale"])
async def test_large_read_results_are_split_into_frames_within_the_default_limit(
    bench: Bench, *, stale: bool
) -> None:
    keys = [b"large"] * 17 + [b"small", b"absent"] * 2
    await bench.ask(kv_pb2.KvFrame(read_id=range(21), read_key=keys, stale=stale))
    frames = list(bench.answers())
    assert [number for frame in frames for number in frame.read_id] == list(range(21))
    values = [value for frame in frames for value in frame.read_value]
    assert values == [LARGE] * 17 + [b"s", b""] * 2
    assert [at for frame in frames for at in frame.read_revision] == [1] * 17 + [2, 0] * 2
    assert len(frames) == 18


async def test_large_transaction_results_are_split_into_frames_within_the_default_limit(
    bench: Bench,
) -> None:
    keys = [b"large"] * 17 + [b"small"] * 2
    txns = [kv_pb2.KvTxnRequest(then=[kv_pb2.KvAction(get=key)]) for key in keys]
    ops = [kv_pb2.KV_OP_TXN] * 19 + [kv_pb2.KV_OP_DELETE]
    values = [*(txn.SerializeToString() for txn in txns), b""]
    keys = [b""] * 19 + [b"absent"]
    await bench.ask(kv_pb2.KvFrame(seq=range(20), op=ops, key=keys, value=values))
    read: dict[int, bytes] = {}
    statuses: dict[int, int] = {}
    for frame in bench.answers():
        statuses.update(zip(frame.seq, frame.status or [0] * len(frame.seq), strict=True))
        for at, result in zip(frame.result_at, frame.result, strict=True):
            read[frame.seq[at]] = kv_pb2.KvTxnReply.FromString(result).actions[0].value
    assert read == dict(enumerate([LARGE] * 17 + [b"s"] * 2))
    assert statuses == {**dict.fromkeys(range(19), 0), 19: kv_pb2.KV_STATUS_ABSENT}


async def test_answers_that_are_ready_together_share_a_frame(bench: Bench) -> None:
    bench.stream.received(kv_pb2.KvFrame(seq=[2], key=[b"k"], value=[b"v"]))
    for number in range(3):
        bench.stream.received(kv_pb2.KvFrame(read_id=[number], read_key=[b"k"]))
    await asyncio.sleep(0)
    (frame,) = bench.answers()
    assert (list(frame.seq), list(frame.read_id)) == ([2], [0, 1, 2])


@pytest.mark.parametrize(
    ("frame", "frames_max"),
    [
        (kv_pb2.KvFrame(seq=[2], key=[b"k"]), stream.ANSWERS_WAITING_MAX),
        (kv_pb2.KvFrame(seq=[2], key=[b""]), stream.ANSWERS_WAITING_MAX),
        (kv_pb2.KvFrame(read_id=range(512), read_key=[b"small"] * 512), 8),
        (kv_pb2.KvFrame(read_id=range(512), read_key=[b"small"] * 512, stale=True), 8),
    ],
    ids=["writes", "refusals", "reads", "stale reads"],
)
async def test_a_client_that_does_not_take_its_answers_is_not_read_any_further(
    bench: Bench, frame: kv_pb2.KvFrame, frames_max: int
) -> None:
    for _ in range(frames_max):
        assert not bench.wire.held
        await bench.ask(frame)
    await bench.ask(frame)  # already in flight
    assert bench.wire.held
    for _ in bench.answers():
        pass
    assert not bench.wire.held


async def test_a_closed_stream_keeps_no_answers(bench: Bench) -> None:
    """Its stream may stay in memory until the next full collection."""
    frames = [
        kv_pb2.KvFrame(seq=[2], key=[b"k"]),
        kv_pb2.KvFrame(read_id=[1], read_key=[b"k"]),
        kv_pb2.KvFrame(read_id=[1], read_key=[b"k"], stale=True),
    ]
    for frame in frames:
        await bench.ask(frame)
    for frame in frames[:2]:
        bench.stream.received(frame)
    bench.stream.close()
    assert bench.stream.take() is None
    await asyncio.sleep(0)  # the last ones are answered
    assert bench.stream.take() is None
