"""The whole reconcile loop when the leader rejects `spec.items`."""

import asyncio

import pytest

from parti_operator.actions import DeclareItems
from parti_operator.admin_client import SidecarError
from tests.parti_operator.rig import Rig


@pytest.mark.slow
def test_a_refusal_is_shown_and_the_items_are_declared_when_it_ends() -> None:
    rig = Rig()

    def refuse(method: str, _moment: str) -> None:
        if method == "DeclareItems":
            raise SidecarError(method, "STORE_FULL", "the store is full")

    async def main() -> None:
        run = await rig.operator()
        try:
            rig.sidecars.fail = refuse
            rig.create(items=[{"set": "regions", "names": [{"name": "eu"}]}])
            await rig.until(lambda: "the store is full" in str(rig.status()), "the refusal")
            await asyncio.sleep(60)
            assert (rig.status()["phase"], rig.status()["items"]) == ("Degraded", {"declared": 1})
            rig.sidecars.fail = lambda _method, _moment: None
            await rig.until(lambda: rig.is_settled(3), "ready", within_s=15)
            assert sum(isinstance(each, DeclareItems) for each in rig.sidecars.received) == 1
        finally:
            await run.end()

    rig.play(main)
