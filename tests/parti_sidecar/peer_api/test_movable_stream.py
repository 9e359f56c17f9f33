"""Both ends of a movable stream, joined by connections that delay frames and break."""

import asyncio
import random
from collections import deque

import pytest

from parti_shard.errors import PartiError
from parti_sidecar.peer_api.movable_stream import MovableStream


class Side:
    """Sends `wanted` numbered frames, and checks that those of the peer have no gap."""

    def __init__(self):
        self.stream = None
        self.wanted = self.sent = self.got = 0

    def send(self):
        self.wanted += 1
        self.stream.wake()

    def take(self):
        if self.sent == self.wanted:
            return None
        self.sent += 1
        return b"%d" % self.sent

    def received(self, body):
        self.got += 1
        assert body == b"%d" % self.got


class End:
    """One end of a connection. It pulls frames only after `wake`."""

    def __init__(self, side):
        self.side, self.peer = side, None
        self.arriving = deque()  # None is the end of the connection
        self.is_awake = self.is_closed = False

    def wake(self):
        self.is_awake = True

    def close(self):
        if not self.is_closed:
            self.is_closed = True
            self.peer.arriving.append(None)
            self.side.stream.ends_with(self)

    finish = close

    async def all_read(self):
        await asyncio.sleep(0)

    def write(self):
        body = self.side.stream.take(self, self.side)
        self.is_awake = body is not None
        if body is not None:
            self.peer.arriving.append(body)

    def read(self):
        if (body := self.arriving.popleft()) is None:
            self.close()
        else:
            self.side.stream.received(self, body, self.side)

    def steps(self):
        steps = [self.write] * self.is_awake + [self.read] * bool(self.arriving)
        return [] if self.is_closed else steps


class Link:
    def __init__(self, seed=0):
        self.rng, self.ends, self.moves = random.Random(seed), [], []
        self.sides = self.origin, self.owner = Side(), Side()
        near, far = self._connect()
        self.origin.stream = MovableStream(near, b"", lambda: self.moves.append(self.ends[-2]))
        self.owner.stream = MovableStream(far, b"")

    def _connect(self):
        near, far = map(End, self.sides)
        near.peer, far.peer = far, near
        self.ends += near, far
        return near, far

    def move(self):
        """Open connections until the owner accepts one, and return its ends."""
        near, far = self._connect()
        try:
            self.owner.stream.move_to(far)
        except PartiError:
            del self.ends[-2:]
            self.run(1)
            return self.move()
        self.origin.stream.move_to(near)
        return near, far

    def run(self, count=10_000, sending=0.0):
        for _ in range(count):
            if self.rng.random() < sending:
                self.rng.choice(self.sides).send()
            elif steps := [step for end in self.ends for step in end.steps()]:
                self.rng.choice(steps)()
            elif not sending:
                return

    def ended(self):
        return [side.stream.closed.done() for side in self.sides]

    def has_delivered_all(self):
        return (self.origin.got, self.owner.got) == (self.owner.wanted, self.origin.wanted)


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(10))
async def test_moves_in_a_row_keep_every_frame_in_order(seed):
    link = Link(seed)
    for _ in range(20):
        near, _ = link.move()
        for _ in range(1_000):
            if near not in link.moves:
                link.run(1, sending=0.2)
        link.run(link.rng.randrange(20), sending=0.5)
    link.run()
    assert link.ended() == [False, False]
    assert link.has_delivered_all()
    assert sum(not end.is_closed for end in link.ends) == 2
    assert len(link.moves) == 20


@pytest.mark.parametrize("broken", range(4), ids=["old", "old, far", "next", "next, far"])
async def test_a_connection_that_breaks_in_a_move_ends_the_stream_or_loses_nothing(broken):
    outcomes = set()
    for seed in range(60):
        link = Link(seed)
        link.run(10, sending=0.5)
        link.move()
        link.run(seed, sending=0.2)
        link.ends[broken].peer.arriving.clear()
        link.ends[broken].close()
        link.run(20, sending=0.3)
        link.run()
        has_ended = link.ended()[0]
        outcomes.add(has_ended)
        assert has_ended or link.has_delivered_all(), seed
        assert not has_ended or broken < 2 or link.moves, f"the old connection works: {seed}"
    assert outcomes == {False, True}


async def test_a_quiet_stream_leaves_a_connection_that_delivers_nothing():
    link = Link()
    link.ends.clear()
    link.move()
    link.origin.send()
    link.run()
    assert link.owner.got == 1


async def test_the_owner_resumes_when_only_the_origin_has_seen_the_next_connection_end():
    link = Link()
    near, far = link.move()
    near.write()
    far.read()
    near.close()
    far.arriving.clear()
    for side in link.sides:
        side.send()
    link.run()
    assert link.has_delivered_all()


async def test_a_stopping_owner_waits_for_the_results_that_a_move_holds_back():
    link = Link()
    link.move()
    waiting = asyncio.create_task(link.owner.stream.all_read())
    for _ in range(5):
        await asyncio.sleep(0)
    assert not waiting.done()
    link.run()
    await waiting
