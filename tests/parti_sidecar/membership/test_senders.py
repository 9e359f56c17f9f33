"""When a sender is refused admission, and that it cannot bootstrap."""

from collections.abc import AsyncIterator

import msgspec
import pytest

from parti_common.settings.kinds import LABEL, BadValueError
from parti_shard.errors import PartiError
from parti_shard.ids import MemberId
from parti_shard.senders import sender_name
from parti_shard.state_machine.policy import Policy
from parti_sidecar.admin_api.intents import _check_others_stay
from parti_sidecar.config.settings import Role
from parti_sidecar.membership import admission
from parti_sidecar.running.sidecar import Applicant
from tests.parti_sidecar.driver_harness import DriverHarness, applicant, drivers


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    async with drivers(monkeypatch) as found:
        yield found


def sender(member: int) -> Applicant:
    return msgspec.structs.replace(applicant(member), name=sender_name(f"web-{member}"))


def test_the_name_setting_cannot_imitate_a_sender() -> None:
    with pytest.raises(BadValueError):
        LABEL.parse(sender_name("web"))


async def test_a_sender_cannot_bootstrap(harness: DriverHarness) -> None:
    run = await harness.start(1, role=Role.SENDER)
    with pytest.raises(PartiError, match="cannot bootstrap"):
        await run.driver.membership.bootstrap("c", 4, Policy(), 2_000)


async def test_senders_beyond_the_limit_stay_out_and_other_members_do_not(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admission, "SENDERS_MAX", 1)
    membership = (await harness.found()).driver.membership
    await membership.admit(sender(5))
    with pytest.raises(PartiError, match="which is the limit"):
        await membership.admit(sender(6))
    await membership.admit(applicant(7))


async def test_a_sender_does_not_let_the_last_member_be_removed(harness: DriverHarness) -> None:
    run = await harness.found()
    await run.driver.membership.admit(sender(5))
    _check_others_stay(MemberId(5), run.member.table)
    with pytest.raises(PartiError, match="last remaining member"):
        _check_others_stay(run.member.me, run.member.table)


async def test_an_offline_sender_does_not_block_the_level(harness: DriverHarness) -> None:
    run = await harness.found()
    await run.driver.membership.admit(sender(5))
    await run.driver.membership.admit(applicant(6))
    assert [each.member for each in run.member.leadership.level_upgrade.blockers()] == [6]
