"""Members stay encrypted and connected when Secrets are switched, lost or briefly forbidden."""

import asyncio

import pytest

from parti_operator.kube.api import SECRET, SERVICE, KubeError
from parti_operator.pki.authority import file_of
from parti_operator.pki.certificates import authorities_of
from tests.parti_operator.encryption_helpers import (
    ENCRYPTED,
    ask_for_another_ca,
    begun,
    delete,
    modes_written,
    secret,
    settled,
    user_secret,
)
from tests.parti_operator.memory_kube import Call
from tests.parti_operator.tls_harness import CA, TlsRig


async def begun_with_a_user_secret(rig: TlsRig) -> None:
    await rig.operator()
    rig.kube.put(user_secret())
    rig.create(tls={"secretName": "mine"})
    await settled(rig)


def refuse_once(rig: TlsRig, name: str) -> list[Call]:
    """Reject the next request for this Secret, and return a list that will hold that call."""
    refused: list[Call] = []

    def refuse(call: Call) -> None:
        if (call.kind, call.name) == (SECRET, name) and not refused:
            refused.append(call)
            raise KubeError(403, "Forbidden", "no rights")

    rig.kube.rules.append(refuse)
    return refused


@pytest.mark.slow
def test_a_secret_that_was_deleted_too_early_is_reported() -> None:
    """A kubelet does not update the mode in a volume whose Secret is missing."""
    rig = TlsRig()

    async def script() -> None:
        await begun_with_a_user_secret(rig)
        data = rig.secret("mine")["data"]
        rig.kube.remove(SECRET, "shop", "mine")
        rig.change(tls={"secretName": None, "enabled": False})
        await rig.until(lambda: rig.condition() == ("False", "SecretMissing"), "reported")
        rig.kube.put({**user_secret(), "data": data})
        await rig.until(lambda: rig.harness.modes[-1] == "prefer", "on its way")

    rig.play(script)


@pytest.mark.slow
def test_members_keep_their_secret_when_the_former_name_becomes_free() -> None:
    rig = TlsRig()

    async def script() -> None:
        rig.kube.put(secret("orders-tls", {"tls.crt": b"of an Ingress"}))
        await begun(rig)
        before = rig.secret("orders-parti-tls")
        rig.kube.remove(SECRET, "shop", "orders-tls")
        rig.days = 61
        await rig.until(lambda: rig.secret("orders-parti-tls") != before, "renewed")
        await settled(rig)

    rig.play(script)


@pytest.mark.slow
def test_a_lost_secret_does_not_bring_a_retired_ca_back() -> None:
    rig = TlsRig()

    def trusted(name: str) -> list[bytes]:
        return authorities_of(file_of(rig.secret(name), "ca.crt"))

    async def script() -> None:
        await (await begun(rig)).end()
        [retired] = trusted("orders-parti-tls")
        ask_for_another_ca(rig)
        run = await rig.operator()
        await rig.until(lambda: retired not in trusted("orders-admin"), "over", 600)
        await run.end()
        rig.kube.remove(SECRET, "shop", "orders-parti-tls")
        await rig.operator()
        await rig.until(lambda: bool(rig.kube.find(SECRET, "shop", "orders-parti-tls")), "reissued")
        assert retired not in trusted("orders-parti-tls")

    rig.play(script)


@pytest.mark.slow
def test_a_cached_ca_stays_in_use_when_rereading_it_fails() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        refused, rig.days = refuse_once(rig, CA), 1
        await rig.until(lambda: bool(refused), "refused")
        await asyncio.sleep(2)
        assert (rig.is_settled(3), rig.condition()) == (True, ENCRYPTED)

    rig.play(script)


def test_rights_that_arrive_late_are_noticed_soon() -> None:
    rig = TlsRig()

    async def script() -> None:
        authority = rig.encryption()[0].secrets.authority
        refuse_once(rig, CA)
        assert not await authority.load()
        await asyncio.sleep(11)
        assert await authority.load()

    rig.play(script)


@pytest.mark.slow
def test_a_users_secret_that_is_forbidden_once_does_not_lower_the_mode() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun_with_a_user_secret(rig)
        await asyncio.sleep(60)
        written, refused = modes_written(rig), refuse_once(rig, "mine")
        rig.kube.remove(SERVICE, "shop", "orders")  # the repair causes live reads
        await asyncio.sleep(100)
        assert (len(refused), written) == (1, [])

    rig.play(script)


@pytest.mark.slow
def test_pods_recreated_while_the_users_secret_is_missing_do_not_use_plaintext() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        rig.change(tls={"secretName": "mine"})
        delete(rig)
        await asyncio.sleep(60)
        rig.kube.put(user_secret())
        await settled(rig)
        assert rig.harness.modes == ["require"]

    rig.play(script)
