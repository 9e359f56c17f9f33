"""Messages arrive whole, wherever DATA frames and socket reads cut them."""

import random

import pytest

from parti_http2 import frames
from parti_http2.messages import prefixed
from tests.parti_http2.echo import OPENING, Echo, data, request, split_frames

SIZES = (0, 1, 2, 4, 5, 6, 9, 1_017, 1_019, 1_023, 1_024, 1_025, 2_047, 4_000)


def pieces(rng, whole):
    while whole:
        size = rng.choice(SIZES)
        yield whole[:size]
        whole = whole[size:]


@pytest.mark.slow
def test_messages_that_are_cut_anywhere_are_echoed_unchanged():
    for seed in range(400):
        rng, echo = random.Random(seed), Echo()
        body = b"".join(prefixed(rng.randbytes(rng.choice(SIZES))) for _ in range(12))
        sent = OPENING + request(1) + b"".join(data(1, each) for each in pieces(rng, body))
        output = split_frames(b"".join(echo.exchange(each) for each in pieces(rng, sent)))
        assert b"".join(each[3] for each in output if each[0] == frames.DATA) == body, seed


def test_messages_that_gather_unread_are_returned_unchanged():
    for seed in range(400):
        rng, echo = random.Random(seed), Echo()
        echo.exchange(OPENING + request(1))
        inbox = echo.inboxes[1]
        messages = [rng.randbytes(rng.choice(SIZES)) for _ in range(12)]
        for piece in pieces(rng, b"".join(map(prefixed, messages))):
            inbox.feed(piece, ended=False)
        assert list(iter(inbox.next_message, None)) == messages, seed
