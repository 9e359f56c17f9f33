"""What the live page counts of requests and calls, and at which member."""

from collections import Counter
from random import Random

import pytest

from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json
from parti_common.sampling import SAMPLES_PER_SECOND
from parti_gateway import control
from parti_gateway.meter import Meter
from parti_http2 import statuses
from tests.parti_gateway.grpc_rig import ADD, TENANT, grpc_rig
from tests.parti_gateway.rig import running_rig
from tests.parti_gateway.wire import response
from tests.support.raw_http2 import RESPONSE

pytestmark = pytest.mark.usefixtures("connections_end")

SERVER_ERRORS = "UNKNOWN DEADLINE_EXCEEDED UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS"


def measured(rig) -> list[control.Measured]:
    """Return the origin's and the other member's traffic since the last call."""
    for node in rig.nodes.values():
        node.apply(control.Measure())
    return [node.noticed(control.Measured)[-1] for node in rig.nodes.values()]


def errors(rig) -> dict[str, int]:
    origin, other = measured(rig)
    assert not other.failed, "an error counts once"
    return origin.failed


async def served(rig, target="/docs/a", status=200, headers=""):
    client = await rig.origin.send(target, headers=headers)
    server, _ = await rig.owner.receive()
    server.send(response(status=status, headers="Connection: close\r\n"))
    assert (await client.read_response()).status == status


@pytest.mark.parametrize("status", [200, 302, 400, 404, 429, 500, 502, 503, 504, 599])
async def test_a_request_counts_at_its_origin_and_its_delivery_at_the_owner(rig, status):
    measured(rig)
    await served(rig, "/docs/K%C3%B6ln%201", status)
    origin, owner = measured(rig)
    failed = {"HANDLER_FAILED": 1} if status >= 500 else {}
    assert (origin.sent, origin.delivered, origin.failed) == (1, 0, failed)
    assert (origin.samples, len(origin.latencies)) == ([(0, "Köln 1".encode(), 1)], 1)
    assert owner == control.Measured(0, 1, {}, [], [])
    at_origin, at_owner = (node.gateway.take_report() for node in rig.nodes.values())
    assert at_origin.errors == at_owner.failed_calls + at_owner.inconclusive_calls == len(failed)
    assert measured(rig) == [control.Measured(0, 0, {}, [], [])] * 2


async def test_every_status_of_a_call_counts_like_its_counterpart_in_http(calls):
    measured(calls)
    server = None
    for status, name in enumerate(statuses.NAMES):
        call = calls.client.call(ADD, TENANT)
        server = server or await calls.accept()
        stream = await calls.arrival(server)
        stream.headers(*RESPONSE)
        stream.headers(("grpc-status", str(status)), end=True)
        await call.over()
        origin, owner = measured(calls)
        assert (origin.sent, owner.failed, origin.samples) == (1, {}, [(0, b"", 1)])
        assert (len(origin.latencies), owner.delivered) == (1, 1)
        assert origin.failed == ({"HANDLER_FAILED": 1} if name in SERVER_ERRORS.split() else {})


async def test_nothing_is_measured_unless_the_sidecar_asks(rig):
    await served(rig, status=500)
    assert errors(rig) == {}
    rig.origin.apply(control.Measure(continues=False))
    await served(rig, status=500)
    assert errors(rig) == {}


@pytest.mark.parametrize(
    ("route", "headers", "shown"),
    [
        ("/{key}", "", b"a"),
        ("/a,header=X-Tenant", "X-Tenant: ada\r\n", b""),
        ("/a,header=Authorization", "Authorization: ada\r\n", b""),
        ("/a,query=k", "", b""),
        ("/a,cookie=sid", "Cookie: sid=ada\r\n", b""),
        ("/a,mint", "", b""),
    ],
)
async def test_a_key_that_may_be_a_credential_counts_only_for_its_partition(route, headers, shown):
    async with running_rig(routes=routes_to_json(routes_from_flags([route]))) as rig:
        measured(rig)
        await served(rig, "/a?k=ada", headers=headers)
        assert measured(rig)[0].samples == [(0, shown, 1)]


async def test_a_local_route_counts_without_a_key():
    async with running_rig(remote=False) as rig:
        measured(rig)
        await served(rig, "/static", 500)
        own = measured(rig)[0]
        assert (own.sent, own.delivered, own.samples) == (1, 1, [])
        assert own.failed == {"HANDLER_FAILED": 1}


async def test_the_gateways_own_responses_are_errors_unless_the_request_is_at_fault(rig):
    measured(rig)
    for target, status in (("/nowhere", 404), ("/api", 400)):
        assert (await (await rig.origin.send(target)).read_response()).status == status
    assert errors(rig) == {}
    rig.publish(None)
    client = await rig.origin.send("/docs/a")
    await rig.until_waiting()
    await rig.advance(10_000)
    assert (await client.read_response()).status == 503
    assert errors(rig) == {"DEADLINE_EXCEEDED": 1}


@pytest.mark.parametrize(
    ("written", "reason"),
    [
        (b"", "WORKER_LOST"),
        (response(b"half")[:-1], "WORKER_LOST"),
        (response(b"half", 500)[:-1], "HANDLER_FAILED"),
        (b"nonsense\r\n\r\n", "HANDLER_FAILED"),
    ],
)
async def test_a_broken_response_counts_once(rig, written, reason):
    measured(rig)
    client = await rig.origin.send("/docs/a", "POST")
    server, _ = await rig.owner.receive()
    server.send(written)
    server.writer.close()
    await client.ending()
    assert errors(rig) == {reason: 1}


@pytest.mark.parametrize("has_begun", [False, True])
async def test_a_move_is_an_error_only_for_a_request_without_a_response(rig, has_begun):
    measured(rig)
    client = await rig.origin.send("/docs/a", "POST")
    server, _ = await rig.owner.receive()
    if has_begun:
        server.send(response(b"half")[:-1])
        await client.peek_head()
    rig.revoke(within_ms=0)
    await client.ending()
    assert errors(rig) == ({} if has_begun else {"OWNER_LOST": 1})


async def test_a_failed_eviction_is_one_error_and_no_delivery():
    async with running_rig(evict_path="/evict/{key}") as rig:
        measured(rig)
        client = await rig.origin.send("/docs/a")
        server, _ = await rig.owner.receive()
        server.send(response(status=500))
        assert (await client.read_response()).status == 503
        origin, owner = measured(rig)
        assert (origin.failed, owner.delivered) == ({"HANDLER_FAILED": 1}, 0)


@pytest.mark.parametrize(
    ("event", "expected"),
    [
        ("reset", {"HANDLER_FAILED": 1}),
        ("crash", {"WORKER_LOST": 1}),
        ("deadline", {"DEADLINE_EXCEEDED": 1}),
        ("move", {"OWNER_LOST": 1}),
    ],
)
async def test_a_call_without_a_status_counts_once(calls, event, expected):
    measured(calls)
    call, stream = await calls.begun(("grpc-timeout", "1S"))
    if event == "reset":
        stream.cancel()
    elif event == "crash":
        calls.server.writer.transport.abort()
    elif event == "deadline":
        await calls.advance(1_000)
    else:
        calls.revoke(within_ms=0)
    await call.over()
    assert errors(calls) == expected


async def test_a_call_that_the_owner_sheds_is_an_error():
    async with grpc_rig(requests_per_key_max=1) as calls:
        await calls.begun()
        measured(calls)
        await calls.client.call(ADD, TENANT).over()
        assert errors(calls) == {"OVERLOADED": 1}


def test_a_high_rate_is_counted_exactly_from_a_limited_number_of_samples():
    meter = Meter(float, Random(1))
    for samples_max in (3.1 * SAMPLES_PER_SECOND, 1.1 * SAMPLES_PER_SECOND):
        for number in range(20_000):
            meter.entered(b"cold" if number % 4 else b"hot", is_secret=False)
        second, weights = meter.take(lambda _: (0, 0, 0)), Counter()
        for _, key, weight in second.samples:
            weights[key] += weight
        assert (second.sent, len(second.samples) < samples_max) == (20_000, True)
        assert weights[b"hot"] == pytest.approx(5_000, rel=0.15)
