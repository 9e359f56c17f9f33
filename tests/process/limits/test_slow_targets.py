"""A stuck or fatal handler stays local for unary and HTTP callers, and is named to the operator."""

import asyncio
import json
import urllib.error
import urllib.request

import pytest
from click.testing import CliRunner

import parti
from parti_cli.commands.top import top
from parti_proto import admin_pb2, app_pb2
from parti_shard.errors import Executed, Reason
from tests.parti_sidecar.api_clients import Client
from tests.process.harness import PARTITIONS, running_cluster
from tests.process.limits.restarts import once_served, restarting
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

KEY = "stuck-key"
OTHER = (parti.partition_of(KEY, PARTITIONS) + 1) % PARTITIONS


async def status_of(harness, path, headers, body=b"http:1 echo"):
    def status():
        url = f"http://{harness.cluster.addresses('m1').http}{path}"
        try:
            with urllib.request.urlopen(urllib.request.Request(url, body, headers)) as answer:
                return answer.status
        except urllib.error.HTTPError as error:
            with error:
                return error.code

    return await asyncio.to_thread(status)


async def run_top(harness, *arguments):
    where = ("--addr", harness.cluster.addresses("m1").admin)
    result = await asyncio.to_thread(CliRunner().invoke, top, (*where, *arguments))
    assert result.exit_code == 0, result.output
    return result.stdout


async def test_a_stuck_handler_is_named_and_its_callers_leave_room_for_others(tmp_path):
    async with (
        running_cluster(tmp_path, 1) as harness,
        Client(harness.cluster.addresses("m1").app) as app,
        Client(harness.cluster.addresses("m1").admin) as admin,
    ):
        stuck = app_pb2.SendRequest(key=KEY.encode(), payload=b"grpc:1 hang")
        await app.fails("Router.Send", stuck, timeout=2)
        calls = [app.open("Router.Send", stuck, timeout=100) for _ in range(960)]
        path = f"/v1/send?key={KEY}&timeout_ms=100000"
        _, waiting = await asyncio.open_connection(*harness.cluster.addresses("m1").http.split(":"))
        waiting.write(f"POST {path} HTTP/1.1\r\nhost: localhost\r\n\r\n".encode())
        await eventually(lambda: harness.metric("m1", "parti_handlers_overdue"), "it is overdue")
        for problem, status in (("connection refused", 200), ("", 503)):
            await app.open("Worker.ReportDatabase", app_pb2.ReportDatabaseRequest(problem=problem))
            assert await status_of(harness, "/handlerz", {}, None) == status

        refusal = await app.fails("Router.Send", stuck, timeout=10)
        assert (refusal.reason, refusal.executed) == (Reason.OVERLOADED, Executed.NO)
        await app.open("Router.Send", app_pb2.SendRequest(partition=OTHER, payload=b"grpc:2 echo"))
        crowded = {"Parti-Crowded": "1"}
        assert await status_of(harness, path, crowded) == 429
        assert await status_of(harness, f"/v1/send?partition={OTHER}", crowded) == 200
        assert await status_of(harness, "/handlerz", {}, None) == 200

        assert await harness.metric("m1", "parti_messages_shed_total", owner="m1") >= 2
        row = (await run_top(harness)).splitlines()[-1].split()
        assert (row[0], row[2:5]) == (KEY, ["m1", "handler", "stuck:"])
        [slow] = json.loads(await run_top(harness, "-ojson", "--no-keys"))["slow"]
        assert (slow["key"], slow["owner"]) == (None, "m1")
        status = await admin.open("Admin.GetStatus", admin_pb2.GetStatusRequest(health=True))
        assert "handler stuck" in [problem.kind for problem in status.health.problems]
        assert any("handlers still run" in x and KEY in x for x in harness.logs().splitlines())
        waiting.close()
        for call in calls:
            call.cancel()
        await harness.kill("m1")


async def test_an_idempotent_message_that_ends_its_worker_ends_only_two_workers(tmp_path):
    async with (
        running_cluster(tmp_path, 3) as harness,
        restarting(harness),
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        with pytest.raises(parti.UnknownOutcome, match="two workers died"):
            await client.send(key=KEY, payload="sdk:1 crash", idempotent=True, timeout=60)
        lost = [await harness.metric(f"m{n}", "parti_workers_lost_total") for n in (1, 2, 3)]
        assert sum(lost) == 2
        assert await harness.metric("m1", "parti_calls_crashing_total") == 1
        await once_served(lambda: client.send(key=KEY, payload="sdk:2 echo", timeout=10))
        assert any("the worker died" in x and KEY in x for x in harness.logs().splitlines())
