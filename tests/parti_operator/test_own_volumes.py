"""The application's own volume claims, alongside the members' data claims."""

from typing import Any

import pytest

from parti_operator.kube.api import CLAIM
from parti_operator.spec import InvalidSpecError
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.rig import Rig


def claim(name: str) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"resources": {"requests": {"storage": "2Gi"}}}}


@pytest.mark.slow
def test_a_scale_down_keeps_application_claims_and_deletes_data_claims() -> None:
    rig = Rig()

    def claims(name: str) -> set[str]:
        found = {each["metadata"]["name"] for each in rig.kube.all(CLAIM)}
        return {each for each in found if each.startswith(name)}

    async def script() -> None:
        run = await rig.operator()
        rig.create(replicas=4, volumeClaimTemplates=[claim("cache")])
        await rig.until(lambda: rig.is_settled(4), "ready")
        all_claims = {f"cache-orders-{ordinal}" for ordinal in range(4)}
        assert claims("cache") == all_claims
        rig.change(replicas=3)
        await rig.until(lambda: rig.is_settled(3), "scaled down")
        await rig.until(lambda: len(claims("parti-data")) == 3, "the disk of the member is gone")
        assert claims("cache") == all_claims
        rig.change(replicas=4)
        await rig.until(lambda: rig.is_settled(4), "scaled up")
        assert len(claims("parti-data")) == 4
        await run.end()

    rig.play(script)


@pytest.mark.parametrize(
    ("claims", "why"),
    [
        ([claim("parti-data")], "is reserved"),
        ([claim("a"), claim("a")], "a is listed twice"),
    ],
)
def test_reserved_and_duplicate_claim_names_are_rejected(claims: list[Any], why: str) -> None:
    with pytest.raises(InvalidSpecError, match=why):
        cluster_spec(volumeClaimTemplates=claims)
