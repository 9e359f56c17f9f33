"""HPACK and framing agree with the `hpack` and `h2` libraries. The test id holds the seed."""

import random
from collections import defaultdict
from urllib.parse import unquote

import h2.connection
import h2.events
import h2.settings
import hpack
import pytest

from parti_http2.errors import ProtocolError
from parti_http2.hpack import Decoder, encode_fields
from parti_http2.messages import prefixed
from parti_http2.statuses import trailers
from tests.parti_http2 import fuzz
from tests.parti_http2.echo import REQUEST, Echo

NO_LIMIT = 1 << 30


def random_fields(rng):
    names = [b":path", b"cookie", b"grpc-timeout", b"x-a", rng.randbytes(rng.randint(1, 9))]
    sizes = [0, 1, 5, 30, 126, 127, 128, 255, 700]
    return [
        (rng.choice(names), rng.choice([b"same", rng.randbytes(rng.choice(sizes))]))
        for _ in range(rng.randint(1, 8))
    ]


def pairs(fields):
    return [(field.name, field.value) for field in fields]


def damaged(rng, original):
    changed = bytearray(original)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(changed) + 1)
        changed[at : at + rng.randint(0, 2)] = rng.randbytes(rng.randint(0, 2))
    return bytes(changed)


@pytest.mark.parametrize("seed", range(5))
def test_blocks_of_either_encoder_are_decoded_by_the_other_side(seed):
    rng, encoder, decoder = random.Random(seed), hpack.Encoder(), Decoder()
    for _ in range(60):
        if rng.random() < 0.1:
            encoder.header_table_size = rng.choice([0, 100, 1_000, 4_096])
        fields = random_fields(rng)
        marked = [(name, value, rng.random() < 0.2) for name, value in fields]
        block = encoder.encode(marked, huffman=rng.random() < 0.5)
        assert pairs(decoder.decode(block, NO_LIMIT)) == fields
        assert hpack.Decoder().decode(encode_fields(fields), raw=True) == fields


@pytest.mark.parametrize("seed", range(5))
def test_damaged_blocks_are_decoded_or_rejected_as_by_the_library(seed):
    rng = random.Random(seed)
    for _ in range(300):
        block = damaged(rng, hpack.Encoder().encode([*REQUEST, *REQUEST[2:]]))
        try:
            expected = hpack.Decoder().decode(block, raw=True)
        except hpack.HPACKError:
            with pytest.raises(ProtocolError):
                Decoder().decode(block, NO_LIMIT)
        else:
            assert pairs(Decoder().decode(block, NO_LIMIT)) == expected, block


@pytest.mark.parametrize("text", ["plain", " 100% \t\r\n☺ "])
def test_status_texts_and_details_are_encoded_for_header_values(text):
    fields = dict(hpack.Decoder().decode(trailers(5, text, [("a-bin", b"\xff")])))
    message = fields.pop("grpc-message")
    assert (unquote(message), message.strip(), message.isascii()) == (text, message, True)
    assert fields == {"grpc-status": "5", "a-bin": "/w"}


def send_some(rng, client, unsent):
    for stream_id in rng.sample(sorted(unsent), len(unsent)):
        padding = rng.choice([None, 0, 40])
        room = min(client.local_flow_control_window(stream_id), 16_384) - 41
        if room > 0:
            size = rng.choice([min(3, room), rng.randint(1, room), room])
            chunk, unsent[stream_id] = unsent[stream_id][:size], unsent[stream_id][size:]
            client.send_data(stream_id, chunk, not unsent[stream_id], padding)
            if not unsent[stream_id]:
                del unsent[stream_id]


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(10))
def test_an_h2_client_gets_interleaved_messages_back_under_any_window(seed):
    """The h2 library raises if the server violates flow control or a stream's state."""
    rng, echo = random.Random(seed), Echo(arriving_bytes_max=150_000)
    client = h2.connection.H2Connection()
    client.initiate_connection()
    codes = h2.settings.SettingCodes
    client.update_settings({codes.INITIAL_WINDOW_SIZE: rng.choice([2_000, 65_535, 1 << 20])})
    client.update_settings({codes.HEADER_TABLE_SIZE: rng.choice([0, 4_096])})
    sent = {}
    for stream_id in range(1, 12, 2):
        client.send_headers(stream_id, [*REQUEST, (b"x-long", b"~" * rng.choice([1, 12_000]))])
        sizes = rng.choices([0, 1, 300, 65_530, 65_536, 100_000], k=rng.randint(1, 3))
        sent[stream_id] = b"".join(prefixed(rng.randbytes(size)) for size in sizes)
    unsent, received, statuses = dict(sent), defaultdict(bytes), {}
    for _ in range(5_000):
        send_some(rng, client, unsent)
        output = client.data_to_send()
        cut = rng.randint(0, len(output))
        for event in client.receive_data(echo.exchange(output[:cut]) + echo.exchange(output[cut:])):
            if isinstance(event, h2.events.DataReceived):
                received[event.stream_id] += event.data
                client.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            elif isinstance(event, h2.events.TrailersReceived):
                statuses[event.stream_id] = dict(event.headers)[b"grpc-status"]
        assert echo.budget.reserved_bytes <= 150_000
        if len(statuses) == len(sent):
            break
    assert statuses == dict.fromkeys(sent, b"0")
    assert received == sent
    assert not echo.connection.streams


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(3))
def test_damaged_conversations_raise_nothing(seed):
    rng, seeds = random.Random(seed), fuzz.seeds() + fuzz.responses()
    for _ in range(500):
        fuzz.converse(damaged(rng, rng.choice(seeds)))
