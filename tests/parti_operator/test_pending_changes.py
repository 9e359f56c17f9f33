"""The status lists pending changes during a pause and between the steps of enabling TLS."""

import asyncio

import pytest

from parti_operator.kube.api import SECRET
from parti_operator.names import ConditionType
from parti_operator.plan import plan
from parti_operator.plan.rollout.release import holds
from parti_operator.plan.status.conditions import message_of
from tests.parti_operator.encryption_helpers import begun
from tests.parti_operator.plan.observations import NOW_MS, member
from tests.parti_operator.plan.split_observations import wanting
from tests.parti_operator.rig import Rig
from tests.parti_operator.tls_harness import TlsRig


def test_a_pause_names_a_split_that_also_waits_for_a_worker() -> None:
    seen = wanting(256, {"paused": True}, members=[member(0), member(1), member(2, ready=False)])
    assert "the split to 256" in message_of(plan(seen, NOW_MS).status, ConditionType.PAUSED)


def test_a_pause_names_new_weights() -> None:
    placement = {"weights": [{"ordinals": "0", "weight": 200}]}
    seen = wanting(64, {"paused": True, "placement": placement})
    assert "weights" in message_of(plan(seen, NOW_MS).status, ConditionType.PAUSED)


@pytest.mark.slow
def test_a_pause_names_certificates_that_are_missing() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        rig.change(paused=True)
        await asyncio.sleep(100)
        assert "nothing is held back" in message_of(rig.status(), ConditionType.PAUSED)
        rig.kube.remove(SECRET, "shop", "orders-parti-tls")
        rig.days = 1
        await asyncio.sleep(100)
        assert "orders-parti-tls" in message_of(rig.status(), ConditionType.PAUSED)

    rig.play(script)


@pytest.mark.slow
def test_a_pause_is_named_as_what_holds_an_upgrade_back() -> None:
    rig = Rig()

    async def script() -> None:
        run = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        await run.end()
        rig.change(paused=True)
        await rig.operator(image="example/parti-sidecar:2")
        await asyncio.sleep(100)
        assert message_of(rig.status(), ConditionType.UP_TO_DATE).endswith("spec.paused")
        assert "upgrade" in message_of(rig.status(), ConditionType.PAUSED)

    rig.play(script)


@pytest.mark.slow_cases
@pytest.mark.parametrize(("enabled", "mode"), [(True, "require"), (False, "")])
def test_progressing_ends_when_tls_matches_the_spec(mode: str, *, enabled: bool) -> None:
    rig = TlsRig()

    def rests() -> bool:
        return rig.is_settled(3) and not holds(rig.status(), ConditionType.PROGRESSING)

    async def script() -> None:
        await rig.operator()
        rig.create(tls={"enabled": not enabled})
        await rig.until(rests, "made")
        rig.change(tls={"enabled": enabled})
        await rig.until(rests, "changed", 1_000)
        assert rig.harness.modes[-1] == mode
        assert holds(rig.status(), ConditionType.ENCRYPTED) == enabled

    rig.play(script)
