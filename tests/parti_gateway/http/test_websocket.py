"""Close 1012 lands between two frames, however the bytes are cut."""

import random
from itertools import accumulate, pairwise

import pytest

from parti_gateway.http.websocket import CLOSE_1012, ServerFrames
from tests.parti_gateway.wire import CLOSE, frame


@pytest.mark.slow
def test_close_follows_the_frame_that_is_in_progress():
    for seed in range(2_000):
        draw = random.Random(seed)
        sizes = draw.choices([0, 1, 125, 126, 127, 65_535, 65_536], k=4)
        frames = [frame(b"\x88" * size, masked=draw.random() < 0.1) for size in sizes]
        data, boundaries = b"".join(frames), list(accumulate(map(len, frames), initial=0))
        near = [min(max(at + draw.randint(-2, 12), 0), len(data)) for at in boundaries * 4]
        cuts = sorted({0, len(data), *draw.sample(near, draw.randrange(len(near)))})
        closing_at, tracker, passed = draw.choice(cuts), ServerFrames(), b""
        for start, end in pairwise([*cuts, len(data)]):
            passed += tracker.close() if start == closing_at else b""
            passed += tracker.feed(data[start:end])
        boundary = next(at for at in boundaries if at >= closing_at)
        assert passed == data[:boundary] + CLOSE_1012, f"seed {seed}"


def test_no_second_close_follows_that_of_the_server():
    tracker, theirs = ServerFrames(), frame(b"\x03\xe8", CLOSE)
    assert tracker.feed(theirs[:3]) + tracker.close() + tracker.feed(theirs[3:]) == theirs
