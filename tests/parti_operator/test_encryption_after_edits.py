"""Members stay encrypted and connected when users delete, orphan or edit the StatefulSet."""

import asyncio
from collections.abc import Callable

import pytest

from parti_operator import names
from parti_operator.admin_client import SidecarAction
from parti_operator.kube.api import CONFIG_MAP, STATEFUL_SET
from parti_operator.pki.authority import file_of
from parti_operator.pki.certificates import authorities_of
from tests.parti_operator.encryption_helpers import (
    MODE,
    ask_for_another_ca,
    begun,
    delete,
    modes_written,
    orphan,
    settled,
    uids,
)
from tests.parti_operator.tls_harness import TlsRig


def orphan_and_delete_mode(rig: TlsRig) -> None:
    orphan(rig)
    rig.kube.remove(CONFIG_MAP, "shop", MODE)


def unmount(rig: TlsRig) -> None:
    pod = rig.kube.find(STATEFUL_SET, "shop", "orders")["spec"]["template"]["spec"]
    volumes = [each for each in pod["volumes"] if each["name"] != names.TLS_VOLUME]
    edit = {"spec": {"template": {"spec": {"volumes": volumes}}}}
    rig.kube.edit(STATEFUL_SET, "shop", "orders", edit)


def fail_readiness(rig: TlsRig) -> None:
    """Fail the readiness of all pods for five seconds, as in an outage of their database."""
    rig.harness._serves = lambda _process: False
    asyncio.get_running_loop().call_later(5, delattr, rig.harness, "_serves")


@pytest.mark.slow_cases
@pytest.mark.parametrize("damage", [delete, orphan, orphan_and_delete_mode, unmount])
def test_members_keep_requiring_tls(damage: Callable[[TlsRig], None]) -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        written = modes_written(rig)
        damage(rig)
        await asyncio.sleep(100)
        await settled(rig)
        assert set(written) <= {"require"}
        assert (rig.harness.modes, rig.harness.apart) == (["require"], [])

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("damage", [orphan, unmount, fail_readiness])
def test_disabling_tls_skips_no_mode(damage: Callable[[TlsRig], None]) -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        written = modes_written(rig)
        rig.change(tls={"enabled": False})
        await rig.until(lambda: written == ["prefer"], "the first step")
        damage(rig)
        await rig.until(lambda: rig.harness.modes[-1] == "" and rig.is_settled(3), "plain", 600)
        assert (rig.harness.modes, rig.harness.apart) == (["require", "prefer", "accept", ""], [])

    rig.play(script)


@pytest.mark.slow
def test_a_ca_rotation_waits_for_orphaned_pods() -> None:
    rig = TlsRig()

    def trusted() -> int:
        return len(authorities_of(file_of(rig.secret("orders-parti-tls"), "ca.crt")))

    async def script() -> None:
        await (await begun(rig)).end()
        ask_for_another_ca(rig)
        await rig.operator()
        await rig.until(lambda: trusted() == 2, "the first step")
        orphan(rig)
        await rig.until(lambda: trusted() == 1, "over", 600)
        await asyncio.sleep(100)
        assert rig.harness.apart == []

    rig.play(script)


@pytest.mark.slow
def test_a_split_waits_for_a_roll_that_disabling_tls_delays() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        before, rig.raft().level = uids(rig), 2
        old_pods_at_split: list[int] = []
        carry_out = rig.sidecars.carry_out

        async def watched(address: str, action: SidecarAction) -> None:
            if action.name == "Split":
                old_pods_at_split.append(len(before & uids(rig)))
            await carry_out(address, action)

        rig.sidecars.carry_out = watched
        template = {"spec": {"containers": [{"name": "app", "image": "follows-splits:2"}]}}
        rig.change(tls={"enabled": False}, template=template, partitions=128)
        await rig.until(lambda: bool(old_pods_at_split), "split", 600)
        assert old_pods_at_split[0] == 0

    rig.play(script)
