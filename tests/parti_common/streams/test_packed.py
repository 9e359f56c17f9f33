"""A packed frame has the bytes that msgspec and protobuf write, whatever its payloads' sizes."""

import tracemalloc
from itertools import product

import msgspec
import pytest
from google.protobuf.wrappers_pb2 import BytesValue

from parti_common.streams.packed import pack, unpack_results


@pytest.mark.parametrize("size", [0, 65_535, 65_536, 65_537, 200_000])
def test_a_payload_of_any_size_and_position_is_packed_like_the_reference(size: int) -> None:
    payload = (bytes(range(251)) * 800)[:size]
    befores = [], [payload], [b"a"] * 15
    for before, after, headers in product(befores, ([], [b"z"]), ([], [b"h" * 300])):
        payloads = [*before, payload, *after]
        ids = list(range(len(payloads)))
        messages = ids, ids, [], [b"k"] * len(ids), payloads, ids, [0] * len(headers), headers
        for arrays in messages, (ids, ids, payloads):
            field_1 = BytesValue(value=msgspec.msgpack.encode(arrays)).SerializeToString()
            assert pack(arrays) == bytes([14 << 3 | 2]) + field_1[1:]
        assert payloads == [*before, payload, *after]


def test_later_frames_and_failures_leave_a_frame_unchanged() -> None:
    results = [([size], [], [b"x" * size]) for size in (300, 0, 60_000, 1, 300)]
    frames = []
    for each in results:
        frames.append(pack(each))
        with pytest.raises(TypeError):
            pack(([1], [], [b"y" * 500, object()]))
    assert [unpack_results(frame) for frame in frames] == results


def test_the_buffer_of_a_large_frame_is_not_kept() -> None:
    tracemalloc.start()
    try:
        pack(([1, 2], [], [bytes(2 << 20), b""]))
        assert tracemalloc.get_traced_memory()[0] < 1 << 20
    finally:
        tracemalloc.stop()
