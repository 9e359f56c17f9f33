"""A deleted StatefulSet is recreated unchanged, so an upgrade still waits for a rollout slot."""

import asyncio
from collections.abc import Callable

import pytest

from parti_operator.children import sidecar_image
from parti_operator.kube.api import POD
from tests.parti_operator.defaults import NEW_IMAGE, PINNED_IMAGE
from tests.parti_operator.encryption_helpers import begun, delete, orphan, uids
from tests.parti_operator.tls_harness import TlsRig


def images(rig: TlsRig) -> set[str]:
    return {sidecar_image(pod) for pod in rig.kube.all(POD)}


async def begun_in_plaintext(rig: TlsRig) -> None:
    run = await rig.operator()
    rig.create(tls={"enabled": False})
    await rig.until(lambda: rig.is_settled(3), "ready")
    await run.end()


@pytest.mark.slow_cases
@pytest.mark.parametrize("damage", [delete, orphan])
@pytest.mark.parametrize("encrypted", [True, False])
def test_the_sidecar_image_stays_until_the_cluster_gets_a_slot(
    damage: Callable[[TlsRig], None], *, encrypted: bool
) -> None:
    rig = TlsRig()

    async def script() -> None:
        await ((await begun(rig)).end() if encrypted else begun_in_plaintext(rig))
        pods, former, rig.rolls_max = uids(rig), images(rig), 0
        damage(rig)
        run = await rig.operator(image=NEW_IMAGE)
        await asyncio.sleep(100)
        assert (images(rig), rig.is_settled(3)) == (former, True)
        assert damage is delete or uids(rig) == pods
        await run.end()
        rig.rolls_max = 1
        await rig.operator(image=NEW_IMAGE)
        await rig.until(lambda: images(rig) == {NEW_IMAGE} and rig.is_settled(3), "upgraded")
        damage(rig)
        await asyncio.sleep(5)
        assert (images(rig), rig.harness.apart) == ({NEW_IMAGE}, [])

    rig.play(script)


def test_an_image_that_the_spec_names_does_not_wait() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun_in_plaintext(rig)
        rig.rolls_max = 0
        delete(rig)
        rig.change(sidecar={"image": PINNED_IMAGE})
        await rig.operator(image=NEW_IMAGE)
        await rig.until(lambda: images(rig) == {PINNED_IMAGE}, "as named", 30)

    rig.play(script)
