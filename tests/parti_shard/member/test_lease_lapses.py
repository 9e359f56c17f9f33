"""After a lapse of a lease, a lane waits only for messages that may come back (G4, G6)."""

import pytest

from parti_shard.errors import Failure, Reason
from parti_shard.limits import RouterLimits
from tests.parti_shard.router_fakes import (
    INBOUND,
    OTHER,
    WORKER,
    failed,
    forward,
    linked,
    make_bench,
    ok,
    payloads,
    send,
    worker_failed,
)

RETRY_MS = RouterLimits().refusal_retry_ms
IN_ORDER = Failure(Reason.LEASE_EXPIRED, in_order=True)
UNORDERED = Failure(Reason.LEASE_EXPIRED)

# -- the origin


def refused_second(*messages, **limits):
    """Return an origin that has sent these messages, of which the owner has refused the second."""
    bench = linked(RouterLimits(**limits))
    bench.send(send(*messages))
    bench.forwarded()
    bench.results(failed(2, failure=IN_ORDER))
    bench.tick(RETRY_MS)
    return bench


def test_a_retry_does_not_wait_for_a_running_call():
    bench = refused_second(b"slow", b"a")
    bench.send(send(b"b", first=3))
    assert bench.forwarded() == [(4, b"a")]
    bench.results(ok(4))
    assert bench.forwarded() == [(5, b"b")]
    assert bench.outcomes() == {2: "ok@1"}


@pytest.mark.parametrize("frame_items_max", [2, 3], ids=["queued", "sent"])
def test_a_retry_waits_for_the_messages_behind_the_refused_one(frame_items_max):
    bench = refused_second(b"slow", b"a", b"b", frame_items_max=frame_items_max)
    bench.tick(RETRY_MS)
    assert b"a" not in payloads(bench.forwarded())
    assert bench.forwarded() == []
    bench.results(failed(3, failure=IN_ORDER))
    bench.tick(RETRY_MS)
    assert bench.forwarded() == [(5, b"a")]


@pytest.mark.parametrize("failure", [UNORDERED, Failure(Reason.NO_WORKER)])
def test_any_other_refusal_makes_the_retry_wait_for_all(failure):
    bench = refused_second(b"slow", b"a", b"b")
    bench.results(failed(3, failure=failure))
    bench.tick(10 * RETRY_MS)
    assert bench.forwarded() == []
    bench.results(ok(1))
    assert bench.forwarded() == [(5, b"a")]


def test_a_new_epoch_still_waits_for_the_running_call():
    bench = refused_second(b"slow", b"a", b"b")
    bench.grant(0, OTHER)
    bench.results(failed(3, failure=IN_ORDER))
    bench.tick(RETRY_MS)
    assert bench.forwarded() == []
    bench.results(ok(1))
    assert payloads(bench.forwarded()) == [b"a", b"b"]


def test_one_message_probes_although_the_running_calls_were_lost():
    bench = refused_second(b"slow", b"a")
    bench.send(send(b"b", first=3))
    bench.router.peer_down(OTHER, bench.now_ms)
    bench.router.peer_up(OTHER, bench.now_ms)
    assert bench.forwarded() == [(2, b"a")]


# -- the owner


def owner(**worker):
    bench = make_bench()
    bench.router.attach_worker(WORKER, "w", 100, 4, bench.now_ms, **worker)
    bench.serve(0)
    return bench


def refusals(bench):
    batch = bench.router.take_inbound(INBOUND)
    assert {each.reason for each in batch.failures.values()} == {Reason.LEASE_EXPIRED}
    return [(batch.ids[at], failure.in_order) for at, failure in batch.failures.items()]


@pytest.mark.parametrize("found_by", ["arrival", "tick"])
def test_a_lapse_refuses_the_waiting_messages_oldest_first(found_by):
    bench = owner(key_order=True)
    batch = forward(*[b""] * 12, epoch=1, first=1)
    batch.keys = [b"a", b"b"] * 6
    bench.arrive(batch)
    running = len(bench.delivered())
    bench.lease(for_ms=0)
    if found_by == "tick":
        bench.tick()
    bench.arrive(forward(b"", epoch=1, first=13))
    assert refusals(bench) == [(each, True) for each in range(running + 1, 14)]


def test_a_worker_that_has_not_promised_to_hold_its_messages_gets_no_early_retry():
    bench = owner(holds_messages=False)
    bench.lease(for_ms=0)
    bench.arrive(forward(b"a", epoch=1, first=1))
    assert refusals(bench) == [(1, False)]


def test_a_worker_that_breaks_its_promise_gets_no_early_retry():
    bench = owner()
    bench.arrive(forward(b"slow", b"a", epoch=1, first=1))
    bench.delivered()
    bench.worker_sends(worker_failed(2, failure=UNORDERED))
    bench.arrive(forward(b"b", epoch=1, first=3))
    assert refusals(bench) == [(2, False), (3, False)]


@pytest.mark.parametrize(("holds", "expected"), [(True, [b"a"]), (False, [])])
def test_the_owners_own_messages_follow_the_same_rule(holds, expected):
    bench = owner(holds_messages=holds)
    bench.send(send(b"slow"))
    bench.delivered()
    bench.lease(for_ms=0)
    bench.send(send(b"a", first=2))
    bench.lease()
    bench.tick(RETRY_MS)
    assert payloads(bench.delivered()) == expected
