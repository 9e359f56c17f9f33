"""How a worker reads the arrays of a frame."""

from itertools import product

import pytest

import parti
from parti._runtime.waiting import notice_ms
from parti._serving import intake
from parti._serving.attachment import Attachment
from parti._serving.intake import _filled, _shortest_ms


@pytest.mark.parametrize("length", [1, 3])
def test_a_shorter_or_longer_array_is_refused(length):
    with pytest.raises(ValueError, match=f"{length} values"):
        _filled([7] * length, 2, 0)


def test_the_shortest_timeout_ignores_messages_without_one():
    for timeouts_ms in product(range(3), repeat=3):
        assert _shortest_ms(list(timeouts_ms)) == min(filter(None, timeouts_ms), default=0)


async def test_the_sweep_is_due_when_the_first_message_of_any_frame_is(monkeypatch):
    monkeypatch.setattr(intake, "lease_clock_ns", lambda: 0)
    worker = parti.Worker(repr, "127.0.0.1:1")  # it is never started
    attachment = Attachment(repr, worker._threads, worker._ownership, worker._hello(), "free")
    incoming = attachment.assignments.intake
    for timeouts_ms in product([1, 50, 51, 999, 1_000], repeat=2):
        for each in timeouts_ms:
            incoming.deliver(([1], [], [], [], [], [each], [], []), None)
        assert incoming.expiry.due_ms == min(each - notice_ms(each) for each in timeouts_ms)
        incoming.expiry.cancel()
