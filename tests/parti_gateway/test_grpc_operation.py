"""gRPC calls in the access log and the metrics, and under a route's timeout and a key's limit."""

from urllib.parse import unquote

import grpc
import pytest

from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json
from parti_gateway import limits
from parti_http2 import statuses
from tests.parti_gateway.grpc_rig import ADD, CANCEL, TENANT, ending, grpc_rig
from tests.support.raw_http2 import INITIAL_WINDOW, RESPONSE, message

pytestmark = pytest.mark.usefixtures("connections_end")

TIMED = routes_to_json(routes_from_flags(["/shop.Carts,header=X-Tenant,timeout=3s"]))


def test_the_names_of_the_statuses_are_grpcs():
    assert dict(enumerate(statuses.NAMES)) == {each.value[0]: each.name for each in grpc.StatusCode}


async def test_a_call_is_logged_and_counted_once_with_its_final_status(calls):
    call, served = await calls.begun()
    calls.rig.now_ms += 40
    served.headers(*RESPONSE)
    served.write(message(b"reply"))
    await calls.client.until(lambda: call.data)
    calls.rig.now_ms += 60
    served.headers(("grpc-status", "9"), end=True)
    await call.over()
    cancelled = calls.client.open(ADD, TENANT)
    await calls.arrival(calls.server)
    cancelled.cancel()
    await calls.client.call('/no route" forged=1', TENANT).over()
    report = calls.origin.gateway.take_report()
    assert report.responses == {("/shop.Carts", "FAILED_PRECONDITION"): 1, ("", "UNIMPLEMENTED"): 1}
    *buckets, sum_ms = report.waits["/shop.Carts"]
    assert (sum(buckets), sum_ms) == (1, 40)
    lines = calls.origin.logged()
    names = "path", "status", "bytes", "duration_ms", "partition", "owner", "reason"
    assert [tuple(line[name] for name in names) for line in lines] == [
        (ADD, "FAILED_PRECONDITION", 10, 100, 0, "m2", ""),
        (ADD, "CANCELLED", 0, 0, 0, "m2", "CANCELLED"),
        ("/no%20route%22%20forged=1", "UNIMPLEMENTED", 0, 0, None, "", "INVALID_ARGUMENT"),
    ]
    assert TENANT[1] not in str(lines)


async def test_a_request_that_never_becomes_a_call_is_logged_and_counted(calls):
    client = calls.client
    await client.call(ADD, TENANT, ("authorization", "x" * limits.HEAD_BYTES_MAX)).over()
    await client.open("/web", end=True, kind="application/grpc-web").over()
    await client.open(ADD, (":path", "/twice"), end=True).over()
    with client.one_write():
        client.open("/gone").cancel()
    await calls.until(lambda: len(calls.origin.logged()) == 4)
    calls.publish(None)
    made = [client.open(ADD, TENANT) for _ in range(limits.CALLS_PER_CONNECTION_MAX + 1)]
    await made[-1].over()
    assert [(line["path"], line["status"], line["reason"]) for line in calls.origin.logged()] == [
        ("", "RESOURCE_EXHAUSTED", "INVALID_ARGUMENT"),
        ("/web", 415, "INVALID_ARGUMENT"),
        ("", "INTERNAL", "INVALID_ARGUMENT"),
        ("/gone", "CANCELLED", "CANCELLED"),
        ("", "UNAVAILABLE", "OVERLOADED"),
    ]
    counted = calls.origin.gateway.take_report().requests
    assert counted == {("", "invalid"): 3, ("", "abandoned"): 1, ("", "unavailable"): 1}


@pytest.mark.parametrize(("own", "timeout_ms"), [(None, 3_000), ("9S", 3_000), ("1S", 1_000)])
async def test_the_shorter_of_the_routes_timeout_and_the_deadline_ends_a_stream(own, timeout_ms):
    async with grpc_rig(routes=TIMED) as rig:
        call, served = await rig.begun(*[("grpc-timeout", own)] * bool(own))
        assert served.fields["grpc-timeout"] == f"{timeout_ms}m"
        served.headers(*RESPONSE)
        await rig.advance(timeout_ms)
        assert await ending(call) == (statuses.DEADLINE_EXCEEDED, "unknown")
        assert (await served.over()).reset == CANCEL


async def test_a_slow_reader_gets_the_status_of_the_routes_timeout_after_its_data():
    async with grpc_rig(routes=TIMED) as rig:
        rig.client = await rig.connect(settings={INITIAL_WINDOW: 1})
        rig.client.reads = False
        call, served = await rig.begun()
        served.headers(*RESPONSE)
        served.write(message(b"late"))
        await rig.client.until(lambda: call.data)
        await rig.advance(3_000)
        assert (await served.over()).reset == CANCEL
        call.grant(100)
        assert await ending(call) == (statuses.DEADLINE_EXCEEDED, "unknown")
        assert call.data == message(b"late")


async def test_the_limit_of_a_key_holds_across_origins_and_recovers_after_a_cancellation():
    async with grpc_rig(requests_per_key_max=1) as rig:
        call, served = await rig.begun()
        other = await rig.connect(rig.owner)
        assert await ending(other.call(ADD, TENANT)) == (statuses.UNAVAILABLE, "no")
        other.call(ADD, ("x-tenant", "bob"))
        assert (await rig.arrival(rig.server)).fields["parti-key"] == "bob"
        call.cancel()
        await served.over()
        await rig.round_trip()


@pytest.mark.parametrize("has_begun", [False, True])
async def test_oversized_metadata_of_the_server_is_named_and_fails_only_its_call(calls, has_begun):
    neighbour, beside = await calls.begun()
    call = calls.client.call(ADD, TENANT)
    served = await calls.arrival(calls.server)
    if has_begun:
        served.headers(*RESPONSE)
    status = ("grpc-status", "9"), ("grpc-message", "x" * 70_000)
    served.headers(*(() if has_begun else RESPONSE), *status, end=True)
    assert await ending(call) == (statuses.INTERNAL, "unknown")
    assert "65536 bytes" in call.fields["grpc-message"]
    assert call.fields["parti-reason"] == "HANDLER_FAILED"
    assert calls.owner.cuts() == {"bad_response": 1}
    beside.answer()
    assert (await neighbour.over()).status == 0


async def test_a_call_that_the_server_resets_is_not_blamed_on_a_move(calls):
    call, served = await calls.begun()
    served.cancel()
    assert await ending(call) == (statuses.CANCELLED, "unknown")
    assert call.fields["parti-reason"] == "HANDLER_FAILED"
    assert "server has reset" in call.fields["grpc-message"]


async def test_a_key_with_a_comma_is_refused_with_its_encoding(calls):
    call = await calls.client.call(ADD, ("x-tenant", "Acme, Inc.")).over()
    assert "%2C" in unquote(call.fields["grpc-message"])
    over_http1 = await calls.origin.send(ADD, headers="X-Tenant: Acme, Inc.\r\n")
    assert b"%2C" in (await over_http1.read_response()).body
