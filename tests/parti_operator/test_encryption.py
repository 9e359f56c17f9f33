"""TLS is on by default, and changes of the mode or the CA happen step by step.

Members must be able to reach each other throughout every test; `tls_harness` checks that.
"""

import asyncio

import pytest

from parti_operator import names
from parti_operator.kube.api import (
    CONFIG_MAP,
    POD,
    SECRET,
    SERVICE,
    STATEFUL_SET,
    Kind,
    Object,
)
from parti_operator.pki.authority import file_of
from parti_operator.pki.certificates import (
    KeyPair,
    authorities_of,
    ends,
    fits,
    is_signed_by,
)
from tests.parti_operator.defaults import SIDECAR_IMAGE
from tests.parti_operator.encryption_helpers import (
    ask_for_another_ca,
    begun,
    degraded,
    mounted,
    secret,
    settled,
    uids,
    user_secret,
)
from tests.parti_operator.tls_harness import CA, TlsRig


@pytest.mark.slow
def test_a_new_cluster_is_encrypted_from_the_start() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        assert rig.harness.modes == ["require"]
        assert rig.harness.apart == []
        member, admin = rig.secret("orders-parti-tls"), rig.secret("orders-admin")
        assert member["metadata"]["ownerReferences"][0]["name"] == "orders"
        assert file_of(member, "ca.crt") == file_of(rig.secret(CA, "parti"), "tls.crt")
        assert file_of(admin, "tls.key") != file_of(member, "tls.key")
        verbs = {verb for verb, plural in rig.kube.calls if plural == SECRET.plural}
        assert verbs <= {"get", "create", "merge"}

    rig.play(script)


async def in_plaintext(rig: TlsRig) -> None:
    """Create a cluster without TLS, stop its operator, and ask for the default."""
    run = await rig.operator()
    rig.create(tls={"enabled": False})
    await rig.until(lambda: rig.is_settled(3), "made")
    await run.end()
    rig.change(tls=None)


ACTIONS = ("WriteCertificate", "ApplyChild", "EvictPod")


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["before", "after"])
def test_tls_is_enabled_and_disabled_with_the_operator_killed_in_each_step(
    moment: str,
) -> None:
    rig = TlsRig()

    async def until_killed(times: int, action: str) -> None:
        run = await rig.operator(f"{moment}:{action}#{times}")
        ended = asyncio.create_task(run.crashed.wait())
        await asyncio.wait([ended], timeout=200)
        await run.end()

    async def script() -> None:
        await in_plaintext(rig)
        for action in (*ACTIONS, *ACTIONS):
            for times in (1, 2):
                await until_killed(times, action)
        run = await rig.operator()
        await settled(rig)
        assert rig.harness.modes == ["", "accept", "prefer", "require"]
        await run.end()
        rig.change(tls={"enabled": False})
        for times in (1, 1, 1, 2):
            await until_killed(times, "ApplyChild")
        await rig.operator()
        await rig.until(lambda: rig.harness.modes[-1] == "" and rig.is_settled(3), "back", 600)
        assert rig.harness.modes == ["", "accept", "prefer", "require", "prefer", "accept", ""]
        assert rig.condition() == ("False", "Disabled")
        assert rig.harness.apart == []
        assert rig.harness.partitions_lost == 0

    rig.play(script)


@pytest.mark.slow
def test_certificates_are_renewed_with_no_pod_replaced() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        before, pods = rig.secret("orders-parti-tls"), uids(rig)
        rig.days = 59
        await asyncio.sleep(200)
        assert rig.secret("orders-parti-tls") == before
        rig.days = 61
        await asyncio.sleep(200)
        for name in ("orders-parti-tls", "orders-admin"):
            later = ends(file_of(rig.secret(name), "tls.crt")) - ends(file_of(before, "tls.crt"))
            assert later.days == 61
        await settled(rig)
        assert (uids(rig), rig.harness.apart) == (pods, [])

    rig.play(script)


@pytest.mark.slow
def test_a_cluster_with_a_name_conflict_still_renews_its_certificate() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        before = rig.secret("orders-parti-tls")
        rig.kube.remove(SERVICE, "shop", "orders")
        about = {"name": "orders", "namespace": "shop", "labels": {names.CLUSTER_LABEL: "orders"}}
        rig.kube.put({"apiVersion": "v1", "kind": "Service", "metadata": about, "spec": {}})
        await rig.until(lambda: rig.condition("Ready")[1] == "NameConflict", "held up")
        rig.days = 61
        await rig.until(lambda: rig.secret("orders-parti-tls") != before, "renewed")

    rig.play(script)


@pytest.mark.slow
def test_a_cluster_that_was_off_for_longer_than_its_certificate_lives_comes_back() -> None:
    rig = TlsRig()

    async def script() -> None:
        run = await begun(rig)
        await run.end()
        rig.days = 400
        for pod in rig.pods():
            rig.kube.begin_removal(POD, "shop", pod, force=True)
        await rig.operator()
        await rig.until(lambda: rig.condition("Ready")[0] != "True", "noticed")
        await settled(rig)
        assert ends(file_of(rig.secret("orders-parti-tls"), "tls.crt")).timestamp() * 1000 > (
            rig.certificates_ms()
        )

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("moment", ["before", "after"])
def test_a_ca_rotation_takes_three_steps_with_the_operator_killed_in_each(moment: str) -> None:
    rig = TlsRig()
    steps: list[tuple[int, str]] = []  # number of trusted CAs, and the signing CA

    async def script() -> None:
        run = await begun(rig)
        await run.end()
        first, pods = file_of(rig.secret(CA, "parti"), "tls.crt"), uids(rig)
        ask_for_another_ca(rig)

        def see(kind: Kind, object_: Object, _event: str) -> None:
            if kind == SECRET and object_["metadata"]["name"] == "orders-parti-tls":
                trusted = authorities_of(file_of(object_, "ca.crt"))
                by_first = is_signed_by(file_of(object_, "tls.crt"), first)
                steps.append((len(trusted), "first" if by_first else "second"))

        rig.kube.on_write.append(see)
        for times in (1, 1, 1, 2, 2):
            run = await rig.operator(f"{moment}:WriteCertificate#{times}")
            await asyncio.sleep(150)
            await run.end()
        await rig.operator()
        await rig.until(lambda: steps[-1:] == [(1, "second")], "over", 600)
        await settled(rig)
        assert steps == [(2, "first"), (2, "second"), (1, "second")]
        assert (uids(rig), rig.harness.apart) == (pods, [])
        newest = file_of(rig.secret(CA, "parti"), "tls.crt")
        assert newest != first
        admin = lambda: file_of(rig.secret("orders-admin"), "tls.crt")  # noqa: E731
        await rig.until(lambda: is_signed_by(admin(), newest), "admin certificate rotated")

    rig.play(script)


@pytest.mark.slow
def test_a_lost_ca_is_replaced() -> None:
    rig = TlsRig()

    async def script() -> None:
        run = await begun(rig)
        await run.end()
        pods, first = uids(rig), file_of(rig.secret(CA, "parti"), "tls.crt")
        rig.kube.remove(SECRET, "parti", CA)
        await rig.operator()
        trusted = lambda: authorities_of(file_of(rig.secret("orders-parti-tls"), "ca.crt"))  # noqa: E731
        await rig.until(lambda: first not in trusted(), "over", 600)
        await settled(rig)
        assert (uids(rig), rig.harness.apart) == (pods, [])

    rig.play(script)


def test_replicas_that_start_together_make_one_ca() -> None:
    rig = TlsRig()

    async def script() -> None:
        authorities = [rig.encryption()[0] for _ in range(3)]
        observations = (each.secrets.authority.load() for each in authorities if each is not None)
        found = await asyncio.gather(*observations)
        assert len({pairs[0].certificate for pairs in found}) == 1
        assert rig.kube.calls["create", "secrets"] == 3

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize("damage", ["deleted", "emptied", "another key"])
def test_an_unusable_secret_is_reissued(damage: str) -> None:
    """Members keep using the files that they have loaded."""
    rig = TlsRig()

    async def script() -> None:
        run = await begun(rig)
        await run.end()
        if damage == "deleted":
            rig.kube.remove(SECRET, "shop", "orders-parti-tls")
        elif damage == "emptied":
            files = {"tls.crt": "", "tls.key": "", "ca.crt": ""}
            rig.kube.edit(SECRET, "shop", "orders-parti-tls", {"data": files})
        else:
            key = rig.secret("orders-admin")["data"]["tls.key"]
            rig.kube.edit(SECRET, "shop", "orders-parti-tls", {"data": {"tls.key": key}})
        await rig.operator()
        await asyncio.sleep(100)
        await settled(rig)
        assert fits(
            KeyPair(*(file_of(rig.secret("orders-parti-tls"), f"tls.{e}") for e in ("crt", "key")))
        )
        assert rig.harness.apart == []

    rig.play(script)


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["deleted", "edited"])
def test_a_deleted_or_edited_mode_is_restored(damage: str) -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        if damage == "deleted":
            rig.kube.remove(CONFIG_MAP, "shop", "orders-tls-mode")
        else:
            edit = {"data": {"mode": "accept"}}
            rig.kube.edit(CONFIG_MAP, "shop", "orders-tls-mode", edit)

        def mode() -> str:
            found = rig.kube.find(CONFIG_MAP, "shop", "orders-tls-mode")
            return "" if found is None else str(found["data"]["mode"])

        await rig.until(lambda: mode() == "require", "put back", 5)
        await asyncio.sleep(100)
        assert (rig.harness.modes, rig.harness.apart) == (["require"], [])

    rig.play(script)


@pytest.mark.slow
def test_a_certificate_that_never_served_can_be_replaced() -> None:
    """The pods do not start, so none of them can report that it dials in plaintext."""
    rig = TlsRig()

    async def script() -> None:
        await rig.operator()
        rig.create(tls={"secretName": "mine"})
        await asyncio.sleep(30)
        assert rig.condition("Ready")[0] == "False"
        rig.change(tls=None)
        await settled(rig)

    rig.play(script)


@pytest.mark.slow
def test_a_mode_written_before_members_had_certificates_does_not_count() -> None:
    rig = TlsRig()

    async def script() -> None:
        await rig.operator()
        rig.create()
        await rig.until(lambda: rig.kube.find(STATEFUL_SET, "shop", "orders") is not None, "begun")
        rig.change(tls={"enabled": False})  # before the bootstrap
        await rig.until(lambda: rig.is_settled(3) and rig.harness.modes[-1:] == [""], "plain")
        rig.harness.apart.clear()  # ignore pods that were not members yet
        rig.change(tls={"enabled": True})
        await settled(rig)
        assert rig.harness.modes[-4:] == ["", "accept", "prefer", "require"]
        assert rig.harness.apart == []

    rig.play(script)


@pytest.mark.slow
def test_a_foreign_secret_keeps_its_name() -> None:
    """`NAME-tls` is a common name for the certificate of an Ingress."""
    rig = TlsRig()

    async def script() -> None:
        theirs = rig.kube.put(secret("orders-tls", {"tls.crt": b"theirs"}))
        await begun(rig)
        assert rig.secret("orders-tls") == theirs
        assert rig.secret("orders-parti-tls")["metadata"]["ownerReferences"][0]["name"] == "orders"

    rig.play(script)


@pytest.mark.slow
def test_a_pinned_image_is_and_stays_encrypted() -> None:
    rig = TlsRig()

    async def script() -> None:
        await rig.operator()
        rig.create(sidecar={"image": SIDECAR_IMAGE})
        await settled(rig)
        pods = uids(rig)
        rig.change(sidecar={"image": "example/parti-sidecar:latest"})
        await rig.until(lambda: not pods & uids(rig), "rolled")
        await settled(rig)
        assert (rig.harness.modes, rig.harness.apart) == (["require"], [])

    rig.play(script)


@pytest.mark.slow
def test_a_pod_that_is_down_leaves_the_cluster_encrypted() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        rig.harness.kill_node("node-3")
        await rig.until(lambda: rig.status()["ready"] == "2/3", "unready")
        await asyncio.sleep(10)
        assert rig.condition() == ("True", "Encrypted")

    rig.play(script)


@pytest.mark.slow
def test_a_cluster_leaves_the_operators_ca_by_way_of_explicit_plaintext():
    rig = TlsRig()

    async def script():
        await begun(rig)
        rig.kube.put(user_secret())
        rig.change(tls={"secretName": "mine"})
        await rig.until(lambda: degraded(rig)[0] == "AnotherCA", "refused")
        assert "spec.tls.enabled to false" in degraded(rig)[1]
        rig.change(tls={"enabled": False})
        await rig.until(lambda: rig.condition()[1] == "Disabled", "disabled", 600)
        rig.change(tls={"enabled": True, "secretName": "mine"})
        await settled(rig, 900)
        assert (mounted(rig), rig.harness.apart) == ({"mine"}, [])

    rig.play(script)


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [0.1, 0.3, 0.7, 1.3])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"enabled": False}, {"enabled": True}),
        ({}, {"enabled": False}),
        ({}, {"secretName": "mine"}),
    ],
    ids=["on", "off", "another CA"],
)
def test_a_change_during_the_bootstrap_leaves_no_member_apart(before, after, after_s):
    rig = TlsRig()

    async def script():
        await rig.operator()
        rig.kube.put(user_secret())
        rig.create(tls=before)
        await asyncio.sleep(after_s)
        rig.change(tls=after)
        await asyncio.sleep(20)
        await rig.until(lambda: rig.is_settled(3) or degraded(rig)[0] == "AnotherCA", "ready")
        assert len(rig.raft().members) == 3
        rig.harness.apart.clear()
        await asyncio.sleep(1)
        assert rig.harness.apart == []

    rig.play(script)
