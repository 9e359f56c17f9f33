"""Requests beyond the server's limit wait at the owner. `tests/overload` judges the queue."""

import pytest

from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json
from parti_gateway import control
from parti_gateway.owner import server_limit
from parti_gateway.owner.hang_ups import WASTED_IN_A_ROW
from tests.parti_gateway.grpc_rig import ADD, CANCEL, REFUSED_STREAM, TENANT, ending, grpc_rig
from tests.parti_gateway.limit_helpers import LAST, OVERLOADED, until_open
from tests.parti_gateway.rig import running_rig
from tests.support.raw_http2 import RESPONSE

pytestmark = pytest.mark.usefixtures("connections_end")


async def queued(rig, keys):
    """Return the clients of a request for each key, which have reached the owner in this order."""
    clients, before = [], rig.owner.gateway.owner.streams
    for key in keys:
        clients.append(await rig.origin.send(f"/docs/{key}", "POST"))
        await until_open(rig, before + len(clients))
    return clients


@pytest.mark.parametrize("remote", [False, True])
async def test_keys_take_turns(remote):
    async with running_rig(remote=remote, requests_max=1) as rig:
        clients = await queued(rig, "aaabbc")
        for key in "abcaba":
            server, seen = await rig.owner.receive()
            assert seen.line == f"POST /docs/{key}"
            assert len(rig.owner.gateway.owner.responding) == 1
            server.send(LAST)
        assert [(await each.read_response()).status for each in clients] == [200] * 6
        assert rig.owner.gateway.take_report().server_has_answered
        assert not rig.owner.gateway.take_report().server_has_answered


async def test_websockets_begun_responses_and_local_routes_hold_no_place():
    async with running_rig(requests_max=1) as rig:
        await rig.websocket()
        await rig.owner.send("/static")
        await rig.owner.receive()
        await queued(rig, "ab")
        server, _ = await rig.owner.receive()
        server.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        assert (await rig.owner.receive())[1].line == "POST /docs/b"


@pytest.mark.parametrize(("option", "waits_ms"), [("", 10_000), (",timeout=2s", 1_920)])
async def test_a_waiting_request_is_refused_before_its_timeout(option, waits_ms):
    routes = routes_to_json(routes_from_flags(["/docs/{key}" + option]))
    async with running_rig(requests_max=1, routes=routes) as rig:
        _, waiting = await queued(rig, "ab")
        await rig.advance(waits_ms - 1)
        assert rig.owner.gateway.owner.streams == 2
        await rig.advance(1)
        assert (await waiting.read_response()).failure == OVERLOADED
        reports = [*rig.owner.noticed(control.Report), rig.owner.gateway.take_report()]
        assert sum(each.shed for each in reports) == 1


async def test_the_end_of_the_queue_is_kept_for_other_keys(monkeypatch):
    monkeypatch.setattr(server_limit, "CROWDED", 4)
    monkeypatch.setattr(server_limit, "WAITING_MAX", 5)
    async with running_rig(requests_max=1) as rig:
        await queued(rig, "aaaaa")
        assert (await (await rig.origin.connect()).ask("/docs/a", "POST")).failure == OVERLOADED
        await queued(rig, "b")
        assert (await (await rig.origin.connect()).ask("/docs/c", "POST")).failure == OVERLOADED


async def test_a_deferred_request_counts_as_waiting_and_its_wait_time_restarts(monkeypatch):
    async with running_rig(requests_max=1) as rig:
        _, *leaving, _, patient = await queued(rig, "a" * (WASTED_IN_A_ROW + 3))
        await rig.advance(4_000)
        (await rig.owner.receive())[0].send(LAST)
        for client in leaving:
            await rig.owner.receive()
            client.close()
        await rig.owner.receive()
        await rig.advance(50)
        for name in ("CROWDED", "WAITING_MAX"):
            monkeypatch.setattr(server_limit, name, 1)
        assert (await (await rig.origin.connect()).ask("/docs/b", "POST")).failure == OVERLOADED
        await rig.advance(10_000)
        assert rig.owner.gateway.owner.streams == 2
        await rig.advance(200)
        assert (await patient.read_response()).failure == OVERLOADED


async def test_a_waiting_request_follows_its_key_to_the_next_owner():
    async with running_rig(requests_max=1) as rig:
        await queued(rig, "ab")
        old = rig.owner
        await old.receive()
        rig.revoke(within_ms=0)
        rig.grant(rig.origin)
        assert (await rig.origin.receive())[1].line == "POST /docs/b"
        assert old.accepted.empty()
        assert not old.gateway.owner.server_limit.queue.started


async def test_an_eviction_needs_no_place_of_its_own():
    async with running_rig(requests_max=1, evict_path="/cache/{key}") as rig:
        await rig.origin.send("/docs/a", "POST")
        for line in ("DELETE /cache/a", "POST /docs/a"):
            server, seen = await rig.owner.receive()
            assert seen.line == line
            server.send(LAST)


async def test_calls_wait_until_shortly_before_their_deadline():
    async with grpc_rig(requests_max=1) as rig:
        _, running = await rig.begun()
        hasty = rig.client.call(ADD, TENANT, ("grpc-timeout", "1S"))
        patient = rig.client.call(ADD, TENANT)
        await until_open(rig, 3)
        await rig.advance(950)
        assert (await ending(hasty))[1] == "no"
        assert hasty.fields["parti-reason"] == "OVERLOADED"
        running.answer()
        (await rig.arrival(rig.server)).answer()
        assert (await patient.over()).status == 0


async def waiting_call(rig, tenant="bob", *fields):
    """Return a call that has reached the owner's queue."""
    queue = rig.owner.gateway.owner.server_limit.queue
    before, call = len(queue.waiting), rig.client.call(ADD, ("x-tenant", tenant), *fields)
    await rig.until(lambda: len(queue.waiting) > before)
    return call


@pytest.mark.parametrize(
    ("endings", "start_ms", "cancel_ms", "next_key"),
    [
        pytest.param("cccc", 2_000, 4_850, "young", id="four in a row"),
        pytest.param("ccc", 2_000, 4_850, "old", id="too few"),
        pytest.param("ccacc", 2_000, 4_850, "old", id="an answer in between"),
        pytest.param("cccc", 2_000, 4_400, "old", id="well before the deadline"),
        pytest.param("cccc", 900, 4_850, "old", id="started promptly"),
    ],
)
async def test_cancels_just_before_the_deadline_are_a_miss(endings, start_ms, cancel_ms, next_key):
    """Each letter is a call that its client cancels, or that the server answers."""
    async with grpc_rig(requests_max=len(endings)) as rig:
        timeout, numbers = ("grpc-timeout", "5S"), range(len(endings))
        first = [(await rig.begun())[1]]
        for number in numbers[1:]:
            rig.client.call(ADD, ("x-tenant", f"first{number}"))
            first.append(await rig.arrival(rig.server))
        leaving = [await waiting_call(rig, f"leaving{number}", timeout) for number in numbers]
        await rig.advance(start_ms)
        running = []
        for each in first:
            each.answer()
            running.append(await rig.arrival(rig.server))
        await rig.advance(200)
        # These take the places that become free, except the last one.
        for number in numbers[1:]:
            await waiting_call(rig, f"patient{number}")
        await waiting_call(rig, "old", ("grpc-timeout", f"{cancel_ms - start_ms}m"))
        await rig.advance(cancel_ms - start_ms - 200)
        await waiting_call(rig, "young", timeout)
        for letter, call, at_server in zip(endings, leaving, running, strict=True):
            if letter == "c":
                call.cancel(CANCEL)
            else:
                at_server.answer()
            arrived = await rig.arrival(rig.server)
        assert arrived.fields["parti-key"] == next_key


async def test_a_call_holds_its_place_until_its_first_reply():
    async with grpc_rig(requests_max=1) as rig:
        call, running = await rig.begun()
        running.headers(*RESPONSE)
        await rig.client.until(lambda: call.fields)
        waiting = await waiting_call(rig)
        assert not rig.owner.gateway.take_report().server_has_answered
        running.write(bytes(5))
        (await rig.arrival(rig.server)).answer()
        assert (await waiting.over()).status == 0
        assert rig.owner.gateway.take_report().server_has_answered


@pytest.mark.parametrize(
    "end",
    [
        lambda call, _: call.cancel(CANCEL),
        lambda _, running: running.cancel(CANCEL),
        lambda _, running: running.cancel(REFUSED_STREAM),
        lambda _, running: running.headers(*RESPONSE, ("grpc-status", "5"), end=True),
    ],
    ids=["cancelled", "reset", "unprocessed", "error"],
)
async def test_a_call_that_ends_without_a_reply_frees_its_place(end):
    async with grpc_rig(requests_max=1) as rig:
        ends = await rig.begun()
        waiting = await waiting_call(rig)
        end(*ends)
        (await rig.arrival(rig.server)).answer()
        assert (await waiting.over()).status == 0


async def test_the_keys_of_calls_take_turns_and_a_cancelled_call_never_starts():
    async with grpc_rig(requests_max=1) as rig:
        _, running = await rig.begun()
        cancelled, *calls = [await waiting_call(rig, key) for key in "xaaabbc"]
        cancelled.cancel(CANCEL)
        await until_open(rig, 7)
        for key in "abcaba":
            running.answer()
            running = await rig.arrival(rig.server)
            assert running.fields["parti-key"] == key
        running.answer()
        assert [(await each.over()).status for each in calls] == [0] * 6
        await rig.settled()
        assert not rig.owner.gateway.owner.server_limit.queue.started


@pytest.mark.parametrize(
    ("hang_ups", "order"),
    [(WASTED_IN_A_ROW, ["young", "old"]), (WASTED_IN_A_ROW - 1, ["old", "young"])],
)
async def test_a_younger_call_goes_first_after_several_clients_left_at_their_start(hang_ups, order):
    async with grpc_rig(requests_max=1) as rig:
        _, running = await rig.begun()
        leaving = [await waiting_call(rig) for _ in range(hang_ups)]
        staying = [await waiting_call(rig)]
        await rig.advance(1_000)
        running.answer()
        for call in leaving:
            await rig.arrival(rig.server)
            call.cancel(CANCEL)
        running = await rig.arrival(rig.server)
        staying.append(await waiting_call(rig, "old"))
        await rig.advance(700)
        staying.append(await waiting_call(rig, "young"))
        for key in order:
            running.answer()
            running = await rig.arrival(rig.server)
            assert running.fields["parti-key"] == key
        running.answer()
        assert [(await each.over()).status for each in staying] == [0] * 3


async def test_a_waiting_call_runs_only_at_the_next_owner():
    async with grpc_rig(requests_max=1) as rig:
        await rig.begun()
        waiting = await waiting_call(rig)
        rig.revoke(within_ms=0)
        rig.grant(rig.origin)
        (await rig.arrival(await rig.accept())).answer()
        assert (await waiting.over()).status == 0
        assert len(rig.server.streams) == 1
