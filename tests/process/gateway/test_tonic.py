"""Rust's tonic, with its default settings, as the client and the server of real gateways."""

import asyncio
import math
import time
from collections import Counter
from contextlib import asynccontextmanager

import pytest
from google.protobuf.wrappers_pb2 import BytesValue

from parti_cli.dev.cluster import Part
from tests.process.gateway.harness import CARTS, GRPC, PATIENT, add, gateway_cluster
from tests.process.harness import WAIT_S
from tests.programs import program
from tests.support.grpc_interop import run
from tests.support.raw_http2 import connect, message
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(1_500)]

TENANT = ("x-tenant", "ada")
CALLERS = 8


def tonic_cluster(folder, *arguments):
    command = [str(program("tonic-peer")), "serve", *arguments]
    return gateway_cluster(folder, 1, *PATIENT, GRPC, command=command, routes=[CARTS])


async def add_sender(harness):
    return await asyncio.to_thread(harness.cluster.add, sidecar_arguments=["--role", "sender"])


async def test_each_kind_of_call_passes_two_gateways(tmp_path):
    async with tonic_cluster(tmp_path) as harness:
        address = harness.cluster.addresses(await add_sender(harness)).gateway
        passed = await run(program("tonic-peer"), "check", address)
    assert passed.split() == ["unary", "statuses", "upload", "streams"]


@pytest.mark.parametrize("count", [1, 2, 5])
async def test_paused_uploads_fail_no_call_of_another_client(tmp_path, count):
    part = message(BytesValue(value=bytes(64 << 10)).SerializeToString())
    async with tonic_cluster(tmp_path) as harness:
        address = harness.cluster.addresses("m1").gateway
        assert await add(address, "first", b"") == ("OK", "")
        async with connect(address) as uploader, connect(address) as other:
            uploads = [uploader.open("/shop.Carts/Upload", TENANT) for _ in range(count)]
            for upload in uploads:
                upload.write(part * 64, end=True)

            def sent_bytes():
                return sum(64 * len(part) - len(upload.unsent) for upload in uploads)

            async def all_have_stalled():
                before = sent_bytes()
                await asyncio.sleep(0.5)
                return sent_bytes() == before > 1 << 20

            await eventually(all_have_stalled, "the uploads have filled all windows")
            calls = [other.call("/shop.Carts/Add", ("x-tenant", f"k{n}")) for n in range(10)]
            await other.until(lambda: all(call.is_over for call in calls), WAIT_S)
            assert [call.status for call in calls] == [0] * 10
            assert all(upload.unsent for upload in uploads)

            assert (await other.call("/shop.Carts/Resume", TENANT).over()).status == 0
            await uploader.until(lambda: all(upload.is_over for upload in uploads), WAIT_S)
            whole = message(BytesValue(value=b"%d" % (4 << 20)).SerializeToString())
            assert [upload.data for upload in uploads] == [whole] * count


@asynccontextmanager
async def loaded(address):
    """Yield the counts of the outcomes of tonic's calls, which are complete after the block."""
    command, outcomes = [program("tonic-peer"), "load", address, str(CALLERS)], Counter()
    client = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)

    async def count():
        async for line in client.stdout:
            outcomes[line.decode().strip()] += 1

    counting = asyncio.create_task(count())
    try:
        yield outcomes
    finally:
        client.kill()
        await counting
        await client.wait()


async def test_a_client_that_keeps_dialling_a_stopping_gateway_loses_few_calls(tmp_path):
    """A GOAWAY of any server, also of tonic's, may fail one call of each caller."""
    async with tonic_cluster(tmp_path) as harness:
        sender = await add_sender(harness)
        async with loaded(harness.cluster.addresses(sender).gateway) as outcomes:
            await eventually(lambda: outcomes["Ok"] > 100, "calls are served")
            assert set(outcomes) == {"Ok"}
            outcomes.clear()
            began = time.monotonic()
            await asyncio.to_thread(harness.cluster.stop_gracefully, sender)
            goaways_max = math.ceil(time.monotonic() - began) + 2  # also at its start and its end
            await eventually(lambda: outcomes["NotSent"], "a closed port is told from a lost call")
    served, _ = outcomes.pop("Ok"), outcomes.pop("NotSent")
    print(f"{served} calls were served during the stop, failed: {dict(outcomes)}")  # noqa: T201
    assert set(outcomes) <= {"Cancelled", "Internal"}
    assert outcomes.total() <= CALLERS * goaways_max
    assert served > 4 * CALLERS


@pytest.mark.parametrize(("setting", "survives"), [((), False), (("1024",), True)])
async def test_early_cancellations_fail_other_calls_without_the_manuals_setting(
    tmp_path, setting, survives
):
    async with tonic_cluster(tmp_path, *setting) as harness:
        address = harness.cluster.addresses("m1").gateway
        async with connect(address) as other, connect(address) as client:
            bystander = other.open("/shop.Carts/Watch", TENANT)
            await other.until(lambda: bystander.blocks, WAIT_S)
            harness.cluster.pause("m1", Part.WORKER)  # so that it reads all resets at once
            for _ in range(40):
                call = client.open("/shop.Carts/Add", TENANT)
                await client.call("/no.Route/Barrier").over()
                call.cancel()
                await client.call("/no.Route/Barrier").over()
            bystander.write(message())
            harness.cluster.resume("m1", Part.WORKER)
            await other.until(lambda: bystander.data or bystander.is_over, WAIT_S)
            assert bystander.is_over != survives
