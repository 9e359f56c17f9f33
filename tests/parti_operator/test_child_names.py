"""`spec.names` renames a child whose default name is already in use."""

import pytest

from parti_operator.kube.api import EVENT, SERVICE
from tests.parti_operator.rig import Rig


@pytest.mark.slow
def test_renaming_the_service_resolves_a_name_conflict() -> None:
    rig = Rig()
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "orders", "namespace": "shop"},
        "spec": {"ports": [{"port": 80}]},
    }

    def services() -> set[str]:
        return {each["metadata"]["name"] for each in rig.kube.all(SERVICE)}

    def reasons() -> set[str]:
        return {event["reason"] for event in rig.kube.all(EVENT)}

    async def script() -> None:
        run = await rig.operator()
        rig.kube.put(service)
        rig.create()
        await rig.until(lambda: "NameConflict" in reasons(), "refused", within_s=30)
        rig.change(names={"service": "orders-members"})
        await rig.until(lambda: rig.is_settled(3), "ready")
        assert services() == {"orders", "orders-members", "orders-peers"}
        found = rig.kube.find(SERVICE, "shop", "orders")
        assert found is not None
        assert found["spec"] == service["spec"]
        rig.change(names={"service": "orders-again"})
        await rig.until(lambda: "orders-members" not in services(), "the former one is gone")
        assert services() == {"orders", "orders-again", "orders-peers"}
        await run.end()

    rig.play(script)
