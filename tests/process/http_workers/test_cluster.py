"""Go servers beside real sidecars, through drains, kills, freezes and a rolling update."""

import asyncio
import json
import select
import signal
import socket
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import pytest

import parti
from parti_cli.dev.cluster import Part
from parti_cli.dev.processes import send_signal
from parti_common.net.addresses import split_address
from parti_proto import admin_pb2
from parti_shard.limits import RouterLimits
from tests.process.harness import Harness
from tests.process.http_workers.servers import PARTITIONS, PATIENT, ask, send, serving
from tests.programs import program
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]

IN_FLIGHT = 8  # per partition, so that parti and not the sender keeps the order


class Traffic:
    """Sends numbered messages to all partitions, without retries."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.answers: dict[tuple[int, int], dict[str, str]] = {}  # by partition and number
        self.stopped = False

    @property
    def failed(self) -> list[dict[str, str]]:
        return [each for each in self.answers.values() if "reason" in each]

    async def run(self) -> None:
        while not self.stopped:
            first = len(self.answers) // PARTITIONS
            sent = [(p, n) for n in range(first, first + IN_FLIGHT) for p in range(PARTITIONS)]
            body = "\n".join(json.dumps({"partition": p, "data": n}) for p, n in sent)
            response = await asyncio.to_thread(ask, self.address, f"/v1/send-many?{PATIENT}", body)
            self.answers.update(zip(sent, map(json.loads, response.text.splitlines()), strict=True))

    async def flows(self) -> None:
        enough = len(self.answers) + 2 * PARTITIONS * IN_FLIGHT
        await eventually(lambda: len(self.answers) >= enough, "messages are answered", 90)

    def check(self, ledger: Path) -> None:
        """Assert that no message ran twice, out of order or concurrently, and none was lost."""
        last: dict[int, tuple[int, int]] = defaultdict(lambda: (0, -1))
        ended = set()
        for what, *numbers in map(str.split, ledger.read_text().splitlines()):
            partition, epoch, number = map(int, numbers)
            if what == "begin":
                assert epoch >= last[partition][0]
                assert number > last[partition][1]
                last[partition] = (epoch, number)
            else:
                assert last[partition] == (epoch, number)
                ended.add((partition, number))
        assert {sent for sent, response in self.answers.items() if "data" in response} <= ended


async def replace_pod(harness: Harness, name: str) -> None:
    """Restart a member as the kubelet does: both preStop hooks at once, then SIGTERM."""
    member = harness.cluster.member(name)

    def sidecar_hook() -> None:
        with harness.cluster.admin(name, 60) as admin:
            admin.call(admin.stub.PrepareToStop, admin_pb2.PrepareToStopRequest())

    def server_hook() -> None:
        assert json.loads(ask(member.addresses.http, "/wait-for-drain").text) == {"drain": "ended"}
        assert member.worker is not None
        send_signal(member.worker, signal.SIGTERM)

    await asyncio.gather(asyncio.to_thread(server_hook), asyncio.to_thread(sidecar_hook))
    await asyncio.to_thread(harness.cluster.restart, name)


@pytest.mark.external
async def test_numbered_messages_through_rolling_update_drain_and_kill(tmp_path: Path) -> None:
    ledger = tmp_path / "ledger"
    server = [program("http-ledger"), ledger]
    async with (
        serving(tmp_path, 3, server, lease_ms=6_000) as harness,
        asyncio.TaskGroup() as group,
    ):
        traffic = Traffic(harness.cluster.addresses("m3").http)
        group.create_task(traffic.run())
        for name in ("m1", "m2", "m3"):
            await traffic.flows()
            await replace_pod(harness, name)
            traffic.address = harness.cluster.addresses("m1").http
        await traffic.flows()
        await asyncio.to_thread(harness.cluster.restart, "m2")  # drains at SIGTERM
        await eventually(lambda: harness.owned("m3", "m1"), "m3 owns something")
        await traffic.flows()
        assert traffic.failed == []
        await harness.kill("m3")
        await traffic.flows()
        traffic.stopped = True
    traffic.check(ledger)
    assert all(each["executed"] == "UNKNOWN" for each in traffic.failed)
    print(f"{len(traffic.answers)} messages, {len(traffic.failed)} unknown at the kill")  # noqa: T201


@pytest.mark.external
async def test_a_server_killed_in_a_request_and_back_in_time_keeps_its_partitions(
    tmp_path: Path,
) -> None:
    ledger = tmp_path / "ledger"
    server = [program("http-ledger"), ledger]
    async with serving(tmp_path, 2, server, "--worker-grace-ms", "60s") as harness:
        owned = await harness.owned("m2", "m1")
        query = f"partition={owned[0]}"
        before = await send(harness, "m1", query)
        hanging = asyncio.create_task(send(harness, "m1", query, "hang"))
        await eventually(lambda: "hang" in ledger.read_text(), "it has begun")
        await harness.kill("m2", part=Part.WORKER)
        response = (await hanging).headers
        assert (response["Parti-Reason"], response["Parti-Executed"]) == ("WORKER_LOST", "unknown")
        await eventually(lambda: "worker left" in harness.logs(), "the sidecar notices")
        waiting = asyncio.create_task(send(harness, "m1", query))
        await asyncio.to_thread(harness.cluster.reload_workers, ["m2"])
        after = await waiting
        assert after.text == "m2"
        assert int(after.headers["Parti-Epoch"]) > int(before.headers["Parti-Epoch"])
        await harness.wait_settled()
        assert await harness.owned("m2", "m1") == owned


@pytest.mark.external
async def test_the_partitions_of_a_frozen_server_move(tmp_path: Path) -> None:
    server = [program("http-ledger"), tmp_path / "ledger"]
    quick = ("--worker-timeout-ms", "1s", "--worker-grace-ms", "200")
    async with serving(tmp_path, 2, server, *quick, lease_ms=6_000) as harness:
        partition = (await harness.owned("m2", "m1"))[0]
        await asyncio.sleep(RouterLimits().suspect_ms / 1000)  # so that it is not suspected
        harness.pause("m2", Part.WORKER)
        assert (await send(harness, "m1", f"partition={partition}&idempotent")).text == "m1"
        await harness.wait_spread(1, PARTITIONS)


@pytest.mark.external
async def test_probes_are_answered_while_512_messages_wait(tmp_path: Path) -> None:
    server = [program("http-ledger"), tmp_path / "ledger"]

    async def all_wait() -> bool:
        return await harness.metric("m1", "parti_messages_accepted_total") == 512

    async with serving(tmp_path, 1, server) as harness:
        address = harness.cluster.addresses("m1").http
        harness.pause("m1", Part.WORKER)
        with ExitStack() as stack:
            answers, answered = [], select.poll()
            for key in range(512):
                caller = stack.enter_context(socket.create_connection(split_address(address), 60))
                head = f"POST /v1/send?key={key}&{PATIENT} HTTP/1.1\r\nHost: localhost\r\n\r\n"
                answered.register(caller, select.POLLIN)
                caller.sendall(head.encode())
                answers.append(stack.enter_context(caller.makefile("rb")))
            await eventually(all_wait, "the sidecar has accepted all messages")
            for probe in ("/healthz", "/readyz"):
                assert ask(address, probe).status == 200
            assert not answered.poll(0), "the probes waited for no message"
            harness.resume("m1", Part.WORKER)
            assert {each.readline() for each in answers} == {b"HTTP/1.1 200 OK\r\n"}


@pytest.mark.external
async def test_the_sdk_sends_to_a_server_but_cannot_replace_it(tmp_path: Path) -> None:
    async with serving(tmp_path, 1, [program("hello-go")]) as harness:
        async with parti.Client(harness.cluster.addresses("m1").app) as client:
            assert (await client.send(key="a", payload=b"")).payload == b"visit 1 of a"
        harness.second_worker("m1")
        try:
            await eventually(lambda: "(worker_url)" in harness.logs(), "the second worker logs why")
        finally:
            await harness.close()
