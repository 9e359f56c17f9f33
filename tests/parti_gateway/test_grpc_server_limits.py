"""The gateway keeps to what a gRPC server announces and accepts, since clients share its calls."""

import asyncio
import base64

import pytest
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, StreamEnded
from h2.settings import Settings
from hyperframe.frame import SettingsFrame
from hypothesis import given
from hypothesis import strategies as st

from parti_gateway.http.calls import start_of_call
from parti_http2.hpack import Decoder, encode_fields, fits
from tests.parti_gateway.grpc_rig import ADD, TENANT, ending
from tests.parti_gateway.rig import WAIT_S
from tests.support.raw_http2 import RESPONSE, message

INVALID_ARGUMENT, RESOURCE_EXHAUSTED = 3, 8
LIST_SIZE = SettingsFrame.MAX_HEADER_LIST_SIZE


def list_bytes(fields):
    return sum(len(name) + len(value) + 32 for name, value in fields)


@pytest.mark.slow
@given(st.lists(st.tuples(st.binary(min_size=1, max_size=2), st.binary(max_size=200))), st.data())
def test_a_block_fits_if_its_header_list_does(fields, data):
    fields = fields * data.draw(st.integers(1, 50))
    block = start_of_call(b"/", b"", b"") + encode_fields(fields)
    size = list_bytes((field.name, field.value) for field in Decoder().decode(block, 1 << 30))
    assert fits(block, size)
    assert not fits(block, size - 1)


@pytest.mark.parametrize("fields", [[("token", "t" * 5_000)], [("n", "")] * 150])
async def test_metadata_reaches_the_server_up_to_its_latest_limit(calls, fields):
    running, served = await calls.begun(*fields, settings={LIST_SIZE: 8_192})
    size = list_bytes(served.blocks[0])
    calls.server.send(SettingsFrame(0, {LIST_SIZE: size}))
    await calls.round_trip()
    refused = calls.client.call(ADD, TENANT, *fields[:-1], (fields[-1][0], fields[-1][1] + "t"))
    assert await ending(refused) == (RESOURCE_EXHAUSTED, "no")
    assert f"{size} bytes" in refused.fields["grpc-message"]
    calls.client.call(ADD, TENANT, *fields)
    assert (await calls.arrival(calls.server)).blocks == served.blocks
    served.answer()
    assert (await running.over()).status == 0


@pytest.mark.parametrize("value", ["A", "AAAAA", "A-_A", "AA=", "=", "AA==AA", "A A", "AAAA,?"])
async def test_binary_metadata_that_is_not_base64_is_refused(calls, value):
    call = calls.client.call(ADD, TENANT, ("x-bin", value))
    assert await ending(call) == (INVALID_ARGUMENT, "no")


async def test_binary_metadata_passes_with_or_without_padding_and_in_lists(calls):
    padded = [base64.b64encode(bytes(range(256 - size, 256))).decode() for size in range(8)]
    values = [*padded, *(value.rstrip("=") for value in padded), ",".join(padded)]
    _, served = await calls.begun(*(("x-bin", value) for value in [*values, ", ".join(padded)]))
    assert [value for name, value in served.blocks[0] if name == "x-bin"] == [*values, values[-1]]


@pytest.mark.parametrize(
    "settings",
    [
        {SettingsFrame.HEADER_TABLE_SIZE: 0},
        {SettingsFrame.HEADER_TABLE_SIZE: 1 << 20},
        {SettingsFrame.ENABLE_PUSH: 0},
        {SettingsFrame.MAX_CONCURRENT_STREAMS: 1},
        {SettingsFrame.INITIAL_WINDOW_SIZE: 1_000},
        {SettingsFrame.INITIAL_WINDOW_SIZE: 2**31 - 1},
        {SettingsFrame.MAX_FRAME_SIZE: 16_384},
        {SettingsFrame.MAX_FRAME_SIZE: 2**24 - 1},
        {LIST_SIZE: 2**32 - 1},
        {SettingsFrame.ENABLE_CONNECT_PROTOCOL: 1, 9: 1, 0xF3: 1},
    ],
    ids=str,
)
async def test_large_calls_keep_every_setting_that_a_strict_server_announces(calls, settings):
    """The library `h2` raises if a frame exceeds what its side has announced."""
    server = H2Connection(H2Configuration(client_side=False))
    server.local_settings = Settings(client=False, initial_values=settings)
    server.decoder.max_allowed_table_size = settings.get(SettingsFrame.HEADER_TABLE_SIZE, 4_096)
    server.initiate_connection()
    body, peer = bytes(100_000), None
    for _ in range(2):
        call = calls.client.call(ADD, TENANT, ("token", "t" * 20_000), body=body)
        peer = peer or await calls.owner.accept()
        received = await asyncio.wait_for(serve_one(server, peer), WAIT_S)
        assert (received, (await call.over()).status) == (message(body), 0)


async def serve_one(server, peer):
    """Answer the next call, and return its data."""
    received = b""
    while True:
        peer.writer.write(server.data_to_send())
        for event in server.receive_data(await peer.reader.read(1 << 16)):
            if isinstance(event, DataReceived):
                received += event.data
                server.acknowledge_received_data(len(event.data), event.stream_id)
            elif isinstance(event, StreamEnded):
                trailers = [*RESPONSE, ("grpc-status", "0")]
                server.send_headers(event.stream_id, trailers, end_stream=True)
                peer.writer.write(server.data_to_send())
                return received
