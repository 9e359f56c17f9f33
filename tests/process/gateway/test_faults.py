"""Real gateways while members freeze, and while their processes and servers die."""

import asyncio
import os
import signal

import pytest

from parti_cli.dev.cluster import Part
from tests.parti_gateway.wire import frame
from tests.process.gateway.harness import PATIENT, gateway_cluster
from tests.support.certificates import authority, folder
from tests.support.waiting import eventually

pytestmark = pytest.mark.process


async def echoes(editor, text: bytes) -> bool:
    editor.send(frame(text, masked=True))
    return (await editor.read_frame())[1] == text


async def test_a_killed_gateway_process_is_replaced_under_new_epochs(tmp_path):
    async with gateway_cluster(tmp_path, 1, *PATIENT) as harness:
        editor, _, epoch = await harness.edit("m1", "a")
        os.kill(harness.gateway_pid("m1"), signal.SIGKILL)
        await editor.ending()
        assert (await harness.edit("m1", "a"))[2] > epoch
        assert harness.history("a") == ["m1 opened", "m1 closed", "m1 saved", "m1 opened"]
        assert await harness.metric("m1", "parti_gateway_restarts_total") == 1
        await harness.wait_metric("m1", "parti_gateway_requests_total", 1)

        # A signal for the whole process group leaves the gateway to its sidecar.
        os.kill(harness.gateway_pid("m1"), signal.SIGTERM)
        assert (await harness.ask("m1", "/static")).body == b"m1"
        assert await harness.metric("m1", "parti_gateway_restarts_total") == 1


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.parametrize("is_moving", [False, True], ids=["idle", "release overdue"])
async def test_a_stopped_gateway_process_is_killed_before_its_partitions_move(tmp_path, is_moving):
    quick = ("handover_ms=2s", "gateway_finish_ms=1s") if is_moving else ()
    async with gateway_cluster(tmp_path, 2, *PATIENT, *quick) as harness:
        key, partition = await harness.key_at("m2")
        _, _, epoch = await harness.edit("m1", key)
        os.kill(harness.gateway_pid("m2"), signal.SIGSTOP)
        if is_moving:
            await harness.move(partition, "m1", "m1")
        _, owner, next_epoch = await harness.edit("m1", key)
        assert next_epoch > epoch
        opened = [each for each in harness.history(key) if not each.endswith("saved")]
        assert opened == ["m2 opened", "m2 closed", f"{owner} opened"]
        await harness.wait_metric("m2", "parti_gateway_restarts_total", 1)
        why = "revoked partition" if is_moving else "silent"
        await harness.wait_log("m2", "killing the gateway process", why)


async def test_a_restarted_server_gets_new_epochs_and_a_sender_reaches_it(tmp_path):
    async with gateway_cluster(tmp_path, 1, *PATIENT) as harness:
        sender = await asyncio.to_thread(
            harness.cluster.add, sidecar_arguments=["--role", "sender"]
        )
        before = (await harness.ask(sender, "/docs/a")).json()
        assert (await harness.ask(sender, "/static")).status == 404
        await harness.kill("m1", part=Part.WORKER)
        waiting = asyncio.create_task(harness.ask(sender, "/docs/a"))
        await harness.wait_log("m1", "worker left")
        assert (await harness.status("m1")).worker_history.lost
        await asyncio.to_thread(harness.cluster.reload_workers, ["m1"])
        assert int((await waiting).json()["parti-epoch"]) > int(before["parti-epoch"])


@pytest.mark.long
@pytest.mark.alone
async def test_a_member_that_is_cut_off_closes_its_connections_before_the_next_owner(tmp_path):
    async with gateway_cluster(tmp_path, 3, options=("--save-s", "0.3")) as harness:
        key, _ = await harness.key_at("m3")
        editor, _, _ = await harness.edit("m3", key)
        os.kill(harness.cluster.member("m3").sidecar.pid, signal.SIGSTOP)
        assert (await editor.ending())[1] == "reset"
        _, owner, _ = await harness.edit("m1", key)
        assert harness.history(key) == ["m3 opened", "m3 closed", "m3 saved", f"{owner} opened"]


@pytest.mark.long
async def test_a_frozen_member_passes_no_byte_when_it_wakes(tmp_path):
    async with gateway_cluster(tmp_path, 3) as harness:
        key, _ = await harness.key_at("m3")
        editors = [(await harness.edit(member, key)) for member in ("m3", "m1")]
        harness.pause("m3")
        for editor, _, _ in editors:
            editor.send(frame(b"too late", masked=True))
        _, owner, epoch = await harness.edit("m2", key)
        assert (owner != "m3", epoch > editors[0][2]) == (True, True), "a store can fence m3"
        harness.resume("m3")
        for editor, _, _ in editors:
            assert await editor.ending() == (b"", "reset")
        await harness.wait_history(key, "m3 saved")
        assert "m3 edit" not in harness.history(key)


@pytest.mark.long
@pytest.mark.alone
async def test_a_leaders_death_and_a_renewed_certificate_close_no_websocket(tmp_path):
    ca = authority()
    tls = folder(tmp_path / "tls", ca)
    async with gateway_cluster(tmp_path, 3, f"tls_dir={tls}", "lease_ttl_ms=6s") as harness:

        async def all_vote() -> bool:
            return all(member.role == "voter" for member in await harness.member_list("m1"))

        await eventually(all_vote, "every member votes")
        leader = await harness.leader("m1")
        origin, owner = sorted({"m1", "m2", "m3"} - {leader})
        (key, _), (orphan, _) = await harness.key_at(owner), await harness.key_at(leader)
        editor, _, epoch = await harness.edit(origin, key)
        await harness.edit(origin, orphan)

        folder(tls, ca)
        for member in (origin, owner):
            await harness.wait_log(member, "TLS files reloaded", "process=gateway")
        assert await echoes(editor, b"renewed")
        await harness.kill(leader)
        assert (await harness.edit(origin, orphan))[1] != leader
        assert await echoes(editor, b"new leader")
        assert (await harness.edit(origin, key))[1:] == (owner, epoch)
