"""While changes are blocked, all members still serve and their certificates are renewed."""

import asyncio
from typing import Any

import pytest

from parti_operator.kube.api import SECRET, SERVICE, KubeError
from parti_operator.names import ConditionType
from parti_operator.observed import Intent
from parti_operator.pki.authority import file_of
from parti_operator.plan.status.conditions import message_of
from tests.parti_operator.encryption_helpers import ask_for_another_ca, begun, settled, uids
from tests.parti_operator.memory_kube import Call
from tests.parti_operator.tls_harness import CA, TlsRig


def application(image: str, **pod: Any) -> dict[str, Any]:
    return {"template": {"spec": {"containers": [{"name": "app", "image": image}], **pod}}}


CONTRADICTORY = application("app:2", hostname="mine")
UNREADABLE = {"lease": {"ttl": "1ms"}}


def intents(rig: TlsRig) -> set[Intent]:
    return {member.intent for member in rig.raft().members.values()}


def files(rig: TlsRig, name: str) -> set[bytes]:
    return {file_of(rig.secret(secret), name) for secret in ("orders-parti-tls", "orders-admin")}


async def draining(rig: TlsRig) -> None:
    await begun(rig)
    rig.change(**application("app:2"))
    await rig.until(lambda: Intent.DRAIN in intents(rig), "draining")


async def assert_all_serve(rig: TlsRig, reason: str) -> None:
    before = uids(rig)
    await rig.until(lambda: intents(rig) == {Intent.NONE}, "given back", 30)
    changes = rig.raft().config_index
    await asyncio.sleep(100)
    assert set(rig.raft().owners) == set(rig.raft().members)
    assert (uids(rig), rig.raft().config_index) == (before, changes)
    assert rig.condition("Degraded") == ("True", reason)


@pytest.mark.slow_cases
@pytest.mark.parametrize("spec", [CONTRADICTORY, UNREADABLE])
def test_an_invalid_spec_during_a_roll_leaves_no_member_drained(spec: dict[str, Any]) -> None:
    rig = TlsRig()

    async def script() -> None:
        await draining(rig)
        before = uids(rig)
        rig.change(**spec)
        await assert_all_serve(rig, "InvalidSpec")
        assert "intents" not in rig.status()
        assert "nothing is changed" in rig.status()["roll"]["reason"]
        rig.change(**application("app:2", hostname=None), lease={"ttl": "2s"})
        await settled(rig)
        assert before.isdisjoint(uids(rig))

    rig.play(script)


@pytest.mark.slow
def test_a_rejected_child_during_a_roll_leaves_no_member_drained() -> None:
    rig = TlsRig()

    def refuse(call: Call) -> None:
        if (call.verb, call.kind) == ("apply", SERVICE):
            raise KubeError(422, "Invalid", "the label is not valid")

    async def script() -> None:
        await draining(rig)
        rig.kube.rules.append(refuse)
        rig.change(service={"labels": {"team": "a"}})
        await assert_all_serve(rig, "ActionFailed")
        rig.kube.rules.remove(refuse)
        await settled(rig)

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "spec", [{"paused": True}, {"paused": True, "tls": {"enabled": False}}, UNREADABLE], ids=str
)
def test_certificates_are_renewed_while_a_ca_rotation_is_held(spec: dict[str, Any]) -> None:
    rig = TlsRig()

    async def script() -> None:
        await (await begun(rig)).end()
        pods, certificates, trusted = uids(rig), files(rig, "tls.crt"), files(rig, "ca.crt")
        rig.change(**spec)
        ask_for_another_ca(rig)
        await rig.operator()
        await asyncio.sleep(30)
        assert files(rig, "tls.crt") == certificates
        rig.days = 61
        await asyncio.sleep(150)
        assert certificates.isdisjoint(files(rig, "tls.crt"))
        assert (uids(rig), files(rig, "ca.crt")) == (pods, trusted)
        assert (rig.harness.modes, rig.harness.apart) == (["require"], [])

    rig.play(script)


@pytest.mark.slow
def test_a_pause_names_certificates_whose_ca_is_lost() -> None:
    rig = TlsRig()

    async def script() -> None:
        await (await begun(rig)).end()
        before, rig.days = files(rig, "tls.crt"), 61
        rig.change(paused=True)
        rig.kube.remove(SECRET, "parti", CA)
        await rig.operator()
        await asyncio.sleep(30)
        assert files(rig, "tls.crt") == before
        assert "orders-parti-tls" in message_of(rig.status(), ConditionType.PAUSED)

    rig.play(script)
