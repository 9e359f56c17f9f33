"""Headers are encoded and decoded exactly as protobuf does it."""

import pytest
from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from parti_common.formats.headers import decode_headers, encode_headers
from parti_proto import app_pb2

HEADERS = st.dictionaries(st.text(max_size=12), st.text(max_size=12), max_size=4)


def by_protobuf(data: bytes) -> dict[str, str] | None:
    try:
        return dict(app_pb2.Headers.FromString(data).values)
    except DecodeError:
        return None


@pytest.mark.slow
@given(HEADERS)
@example({"a": "b" * 122})
@example({"a": "b" * 123})
@example({"short": "x", "long": "y" * 300})
def test_both_read_what_either_has_written(headers: dict[str, str]) -> None:
    for data in (encode_headers(headers), app_pb2.Headers(values=headers).SerializeToString()):
        assert decode_headers(data) == by_protobuf(data) == headers


def test_every_damaged_byte_and_every_cut_is_read_as_by_protobuf() -> None:
    data = encode_headers({"ab": "ü", "": ""}) + encode_headers({"ab": "later"})
    for at in range(len(data)):
        changed = (data[:at] + bytes([byte]) + data[at + 1 :] for byte in range(256))
        for damaged in (data[:at], *changed):
            assert decode_headers(damaged) == by_protobuf(damaged), damaged
