"""Joining as in Kubernetes: all pods get the same join list, and one is asked to bootstrap."""

import asyncio
from pathlib import Path

import pytest

from parti_cli.errors import CliError
from parti_operator.admin_client import GrpcSidecars
from parti_proto import admin_pb2
from tests.process.pods import bootstrap, join_flags, pods, running_pods

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]


async def test_pods_with_one_list_become_one_cluster(tmp_path: Path) -> None:
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2") as all_pods:
        await running_pods(all_pods)
        for pod in all_pods:
            status = pod.status()
            assert status is not None
            assert status.cluster_id == "uid"
            assert set(pod.members()) == {"pod-0", "pod-1", "pod-2"}
        quiet = all_pods[1].log.read_text()
        assert quiet.count("cannot join yet") <= 4, quiet  # once for each reason and address


async def test_a_pod_that_lost_its_disk_does_not_bootstrap_a_second_cluster(tmp_path: Path) -> None:
    """It refuses even an explicit Bootstrap, which an operator that lost its state could send."""
    async with pods(tmp_path, "pod-0", "pod-1") as all_pods:
        first, second = all_pods
        await running_pods(all_pods, lease_ttl_ms=6_000)
        second.kill()
        second.data.rename(tmp_path / "lost")
        second.start(*join_flags(all_pods), "--cluster-id", "uid")
        await second.wait_state("waiting", "joining")  # its previous identity still has a lease
        request = admin_pb2.BootstrapRequest(cluster_id="uid", partitions=8)
        with pytest.raises(CliError, match="may already belong to a cluster: a member named pod-1"):
            await asyncio.to_thread(second.call, "Bootstrap", request)
        status = await second.wait_state("ready")
        leader = first.status()
        assert leader is not None
        assert (status.leader, status.term) == (leader.member_id, leader.term)


@pytest.mark.parametrize("every", ["0.0.0.0", "[::]"])
async def test_a_pod_may_listen_at_every_address(tmp_path: Path, every: str) -> None:
    async with pods(tmp_path, "pod-0", "pod-1") as all_pods:
        for pod in all_pods:
            wide = [
                each
                for api, address in (("peer", pod.peer), ("admin", pod.admin), ("http", pod.http))
                for each in (f"--{api}-address", address.replace("127.0.0.1", every))
            ]
            pod.start(
                *join_flags(all_pods), *wide, "--plaintext", "--advertise-address", pod.dns_name
            )
        await bootstrap(all_pods[0])
        for pod in all_pods:
            await pod.wait_state("ready")  # it has a session; the first lease comes a moment later
            await pod.wait_probe("/readyz")


async def test_another_cluster_of_the_same_names_is_not_joined(tmp_path: Path) -> None:
    async with pods(tmp_path, "old-0", "new-0") as all_pods:
        old, new = all_pods
        old.start(*join_flags(all_pods), "--cluster-id", "old")
        await bootstrap(old, "old")
        new.start("--join", new.dns_name, "--cluster-id", "new")
        await bootstrap(new, "new")
        new.kill()
        new.start(*join_flags(all_pods), "--cluster-id", "new")
        status = await new.wait_state("ready")
        assert status.cluster_id == "new"
        assert set(new.members()) == {"new-0"}


async def test_a_member_that_joined_and_cannot_be_dialled_names_its_address(tmp_path: Path) -> None:
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2", "absent") as all_pods:
        first, reached, hidden, absent = all_pods
        await running_pods([first, reached])
        hidden.start(*join_flags([first]), "--advertise-address", absent.peer)

        def warned() -> bool:
            lines = hidden.log.read_text(encoding="utf-8").splitlines()
            return any("WARNING no other member" in line and absent.peer in line for line in lines)

        await hidden.wait(warned, lambda: "does not log why it is not ready")
        assert "no other member" not in reached.log.read_text(encoding="utf-8")


async def test_a_suggested_address_leads_only_into_the_pods_own_cluster(tmp_path: Path) -> None:
    async def suggest(pod, address):
        request = admin_pb2.SuggestPeerRequest(address=address)
        await asyncio.to_thread(pod.call, "SuggestPeer", request)

    async with pods(tmp_path, "other-0", "pod-0", "pod-1", "without-id") as all_pods:
        other, first, second, without_id = all_pods
        for pod, cluster_id in zip(all_pods, ("other", "uid", "uid", ""), strict=True):
            pod.start("--join", pod.dns_name, f"--cluster-id={cluster_id}")  # it finds no peer
        for pod in all_pods:
            await pod.wait_state("joining")
        await bootstrap(other, "other")
        await bootstrap(first)
        await first.wait_state("ready")
        await suggest(without_id, other.peer)
        for invalid in ("", "127.0.0.1", "127.0.0.1:70000", first.dns_name):
            with pytest.raises(CliError, match=f"not '{invalid}'"):
                await suggest(second, invalid)
        for wrong, reason in (
            (f"127.0.0.1:{next(second.ports)}", "CONNECTION_LOST"),
            (without_id.peer, "NOT_READY"),
            (other.peer, "WRONG_CLUSTER"),
        ):
            await suggest(second, wrong)
            await second.wait(lambda text=reason: text in second.log.read_text(), reason.lower)
            assert (second.status().cluster_id, second.status().suggested_peer) == ("", wrong)
        await GrpcSidecars(lambda *_: None).observe({pod.name: pod.admin for pod in all_pods[1:]})
        status = await second.wait_state("ready")
        assert not status.HasField("suggested_peer")
        assert (set(first.members()), set(other.members())) == ({"pod-0", "pod-1"}, {"other-0"})
