"""Nested calls pass a window that their callers have filled, and no other."""

import json

import msgspec
import pytest

from parti_shard.ids import BY_KEY
from parti_shard.messages.batches import ResultBatch
from parti_shard.messages.shared_calls import DEPTH_MAX, nesting_of
from tests.parti_shard.router_fakes import ok, one_remote_partition, send

WINDOW, HALF = 8, 4
SHARED = frozenset({"A.read"})


class Origin:
    """An origin with a client for each depth, as a worker has."""

    def __init__(self, **limits):
        self.bench = one_remote_partition(partition_window=WINDOW, first_window=1_000, **limits)
        self.bench.results(ResultBatch([], [], [], key_order=True, shared_methods=SHARED))
        self._last = 0
        self.unanswered = {}  # the method, depth and number of each sent call, by its id
        for depth in range(DEPTH_MAX + 1):
            self.bench.router.open_client(100 + depth)

    def send(self, method, depth, count, *, keys=1, streamed=False, timeout_ms=0):
        """Send calls; return the numbers of all calls that a tick later have been forwarded."""
        numbers = range(self._last + 1, self._last + 1 + count)
        self._last += count
        calls = ({"call": f"A.{method}", "depth": depth, "id": number} for number in numbers)
        bodies = [json.dumps(call).encode() for call in calls]
        batch = send(*bodies, partition=BY_KEY, first=numbers[0], timeout_ms=timeout_ms)
        batch.keys = [b"key %d" % (number % keys) for number in numbers]
        batch.stream_at = list(range(count)) if streamed else []
        self.bench.send(batch, 100 + depth)
        self.bench.tick()
        return self._forwarded()

    def answer(self, *numbers):
        """Answer these calls, and return those that are forwarded in their places."""
        self.bench.results(ok(*(self.unanswered.pop(number) for number in numbers)))
        return self._forwarded()

    def _forwarded(self):
        sent = {json.loads(body)["id"]: item_id for item_id, body in self.bench.forwarded()}
        self.unanswered |= sent
        return list(sent)


@pytest.mark.parametrize("keys", [1, 2, 100])
def test_every_depth_gets_half_a_window_beyond_its_callers(keys):
    origin = Origin()
    assert len(origin.send("read", 0, 40, keys=keys)) >= WINDOW
    for depth in range(1, DEPTH_MAX):
        assert len(origin.send("read", depth, 10, keys=keys)) == HALF
    assert len(origin.send("add", DEPTH_MAX, 10, keys=keys)) == HALF


def test_the_calls_of_one_depth_keep_their_order():
    origin = Origin()
    origin.send("read", 0, 20)
    sent = origin.send("add", 1, 6) + origin.send("read", 1, 3) + origin.send("add", 1, 3)
    for position in range(12):
        sent += origin.answer(sent[position])
    assert sent == list(range(21, 33))


def test_a_callee_is_sent_although_its_callers_have_filled_the_parking():
    origin = Origin(parked_messages_per_partition=5)
    origin.send("read", 0, WINDOW + 5)
    assert origin.send("add", 1, 1) == [WINDOW + 6]


@pytest.mark.parametrize("depth", [0, 1, 2])
def test_subscriptions_take_no_places_from_callees(depth):
    origin = Origin()
    origin.send("read", depth, HALF, streamed=True)
    origin.send("read", 0, 20)
    assert len(origin.send("add", 1, 10)) == HALF


def test_a_nested_call_passes_no_backlog_of_turns():
    origin = Origin()
    origin.send("read", 0, HALF - 1)
    origin.send("add", 0, 20)
    assert not origin.send("add", 1, 1)


@pytest.mark.parametrize(("depth", "count"), [(0, 1), (0, HALF), (1, HALF), (2, WINDOW)])
def test_a_depth_that_has_half_a_window_gets_no_more(depth, count):
    """The worker would reject the further calls, and their callers would retry after pauses."""
    origin = Origin()
    origin.send("read", depth, count)
    origin.send("read", 1, 20)
    assert len(origin.unanswered) == WINDOW


def test_callees_beyond_the_window_leave_it_to_the_other_calls():
    origin = Origin()
    origin.send("read", 0, 20)
    origin.send("add", 1, 10)
    assert origin.answer(1, 2) == [WINDOW + 1, WINDOW + 2]


def test_a_callee_that_has_timed_out_is_not_sent():
    origin = Origin()
    origin.send("read", 0, 20)
    first = origin.send("add", 1, HALF)
    origin.send("add", 1, 2, timeout_ms=200)
    origin.bench.tick(300)
    origin.send("add", 1, 1)
    assert origin.answer(*first) == [20 + HALF + 3]


@pytest.mark.parametrize(
    ("payload", "expected"),
    [
        (msgspec.msgpack.encode({"call": "A.read", "depth": 2}), (2, True)),
        (b'{"call":"A.add"}', (0, False)),
        (b'{"call":"A.add","depth":-1}', (0, False)),
        (b'{"call":"A.add","depth":99}', (DEPTH_MAX, False)),
        (b'{"call":"A.add","depth":"deep"}', (0, False)),
        (b"\xff", (0, False)),
    ],
)
def test_any_payload_has_a_valid_depth(payload, expected):
    assert nesting_of(payload, SHARED) == expected
