"""Packed frames carry what protobuf frames do, and are checked as strictly."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from parti_common.streams.packed import is_packed, pack
from parti_proto import app_pb2, peer_pb2
from parti_shard.errors import MalformedFrameError
from parti_shard.messages.batches import ForwardBatch, ResultBatch, WorkerOutput
from parti_sidecar.rpc import frame_codec as codec

NAMES = ("id", "partition", "epoch", "key", "payload", "timeout_ms", "headers_at", "headers")
MESSAGES: dict[str, list[Any]] = {
    "id": [1, (1 << 64) - 1],
    "partition": [0, (1 << 32) - 1],
    "epoch": [0, 1],
    "key": [b"k", b""],
    "payload": [b"", b"x" * 20_000],
    "timeout_ms": [0, 5],
    "headers_at": [1],
    "headers": [b"\x0a\x10\x0a\x0bparti-chain\x12\x017"],
}
READERS = (codec.unpack_send, codec.unpack_forward)


def packed(arrays: dict[str, list[Any]]) -> bytes:
    return pack(tuple(arrays[name] for name in NAMES))  # type: ignore[arg-type]


def outcome(read: Callable[[Any], object], frame: object) -> object:
    try:
        return read(frame)
    except MalformedFrameError as error:
        return str(error)


@pytest.mark.parametrize("name", NAMES)
def test_an_array_of_any_length_is_read_or_refused_as_in_protobuf(name: str) -> None:
    values = MESSAGES[name]
    for changed in (values, [], values[:1], values * 2, [*values[1:], values[0]]):
        arrays = MESSAGES | {name: changed}
        forward = outcome(codec.forward_batch, peer_pb2.ForwardFrame(**arrays))  # type: ignore[arg-type]
        assert outcome(codec.unpack_forward, packed(arrays)) == forward
        sent = {"idempotent_at" if each == "epoch" else each: arrays[each] for each in NAMES}
        send = outcome(codec.send_batch, app_pb2.SendFrame(**sent))  # type: ignore[arg-type]
        assert outcome(codec.unpack_send, packed(arrays)) == send


@pytest.mark.parametrize(
    "changed",
    [
        {"id": [-1, 2]},
        {"id": [1.0, 2]},
        {"id": [True, 2]},
        {"partition": [0, 1 << 32]},
        {"epoch": [0, -1]},
        {"key": ["text", b""]},
        {"payload": [None, b""]},
        {"timeout_ms": [1 << 32, 0]},
        {"headers_at": [2]},
        {"headers_at": [1, 1], "headers": [b"", b""]},
    ],
    ids=str,
)
def test_a_value_that_protobuf_cannot_carry_or_refuses_is_malformed(
    changed: dict[str, Any],
) -> None:
    for read in READERS:
        with pytest.raises(MalformedFrameError):
            read(packed(MESSAGES | changed))


passes_wrong_types = pytest.mark.skipif(
    not codec.__file__.endswith(".py"), reason="compiled modules check the types of arguments"
)


@passes_wrong_types
def test_results_need_one_element_per_id() -> None:
    wrong: list[Any] = [([1], [1, 2], []), ([1], [], [b"", b""]), ([1], [])]
    for arrays in wrong:
        for read in (codec.unpack_forward_results, codec.unpack_worker):
            with pytest.raises(MalformedFrameError):
                read(pack(arrays))


@passes_wrong_types
def test_arrays_that_a_later_version_adds_are_ignored() -> None:
    longer: Any = (*MESSAGES.values(), ["new", "field"])
    for read in READERS:
        assert read(pack(longer)) == read(packed(MESSAGES))
    results: Any = ([1], [3], [b"p"], ["new"])
    assert codec.unpack_forward_results(pack(results)) == ResultBatch([1], [3], [b"p"])


def test_damaged_frames_raise_only_malformed_frame() -> None:
    rng, body = random.Random(1), packed(MESSAGES | {"payload": [b"", b"x"]})
    huge_array = b"\x72\x06\x98\xdd\xff\xff\xff\xff"
    for broken in (*(body[:at] for at in range(1, len(body))), body + b"\0", huge_array):
        for read in READERS:
            with pytest.raises(MalformedFrameError):
                read(broken)
    for _ in range(2_000):
        damaged = bytearray(body)
        damaged[rng.randrange(1, len(body))] = rng.randrange(256)
        for read in READERS:
            outcome(read, bytes(damaged))


def test_a_packed_frame_is_a_valid_protobuf_message() -> None:
    body = packed(MESSAGES)
    frame = peer_pb2.ForwardFrame.FromString(body)
    assert [field.name for field, _ in frame.ListFields()] == ["packed"]
    assert (frame.SerializeToString(), is_packed(body), is_packed(b"")) == (body, True, False)


FORWARD = ForwardBatch([1], [2], [3], [b"k"], [b"p"], [4], {0: b"h"})
RESULTS = ResultBatch([1], [3], [b"p"])


def test_batches_arrive_unchanged() -> None:
    assert codec.unpack_forward(codec.pack_forward(FORWARD) or b"") == FORWARD
    assert codec.unpack_forward_results(codec.pack_results(RESULTS) or b"") == RESULTS


@pytest.mark.parametrize(
    ("write", "batch", "carried"),
    [
        (codec.pack_forward, FORWARD, "ids partitions epochs keys payloads timeouts_ms headers"),
        (codec.pack_results, RESULTS, "ids epochs payloads"),
        # The others only qualify the lease, `closed` and `assign`.
        (
            codec.pack_deliver,
            WorkerOutput(deliver=FORWARD),
            "deliver taken_ms closed_reason memory_follows",
        ),
    ],
    ids=["messages", "results", "deliver"],
)
@passes_wrong_types
def test_a_batch_with_any_other_field_is_not_packed(
    write: Callable[[Any], bytes | None], batch: Any, carried: str
) -> None:
    """This also fails for a new field that packing would lose."""
    assert write(batch) is not None
    for name in batch.fields():
        if name not in carried.split():
            assert write(type(batch)(**batch.fields() | {name: [1]})) is None, name
