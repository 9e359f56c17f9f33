"""The last member that can serve is drained or removed only by force. Real members decide."""

import asyncio
from itertools import product
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from parti_proto import admin_pb2
from parti_shard.errors import Executed, PartiError, Reason
from parti_shard.placement.eligibility import Standing, is_last_to_serve, receivers
from parti_shard.state_machine.commands import Intent, SetIntent
from parti_sidecar.admin_api import intents
from parti_sidecar.admin_api.service import AdminService
from parti_sidecar.http_api.live import controls
from tests.parti_sidecar.driver_harness import drivers
from tests.support.waiting import until

pytestmark = pytest.mark.slow

DRAIN, REMOVE = admin_pb2.INTENT_DRAIN, admin_pb2.INTENT_REMOVE


class Leader:
    """The leader of two members, with its admin API."""

    def __init__(self, harness, run) -> None:
        self.harness, self.driver, self.member = harness, run.driver, run.member
        calls = SimpleNamespace(leads_here=lambda _context: True)
        self._service = AdminService(self.driver, None, calls, "", None)
        self.survey = self._service._survey

    async def attach_workers(self, *members) -> None:
        for each in map(self.harness.runs.get, members):
            each.member.router.attach_worker(1, "w", 10, 10, each.driver.now_ms())
        await until(lambda: all(self.standing(each) is Standing.RECEIVES for each in members))

    def standing(self, member) -> Standing:
        return self.member.coordinator.judge_now()[member][0]

    async def ask(self, member, intent, **force) -> str:
        """Return the refusal's message, or "" if the intent was set."""
        request = admin_pb2.SetIntentRequest(member_id=member, intent=intent, **force)
        try:
            await self._service.set_intent(request, None)
        except PartiError as error:
            failure = error.failure
        else:
            return ""
        assert (failure.reason, failure.executed) == (Reason.CONFLICT, Executed.NO)
        return failure.message

    @property
    def intents(self) -> list[Intent]:
        return [record.intent for _, record in sorted(self.member.table.members.items())]


@pytest.fixture
async def leader(monkeypatch):
    async with drivers(monkeypatch) as harness:
        yield Leader(harness, await harness.found(2, lease_ttl_ms=20_000))


@pytest.mark.parametrize(("intent", "command"), [(DRAIN, "drain"), (REMOVE, "remove")])
async def test_the_last_serving_member_goes_only_by_force(leader, intent, command):
    await leader.attach_workers(1, 2)
    assert not await leader.ask(1, DRAIN)
    for force in ({}, {"force": False}):
        refusal = await leader.ask(2, intent, **force)
        assert "m2 is the last" in refusal
        assert "m1 is being drained" in refusal
        assert f"parti {command} --force" in refusal
    assert leader.intents == [Intent.DRAIN, Intent.NONE]
    assert not await leader.ask(1, DRAIN), "a repeat changes nothing"
    assert not await leader.ask(2, admin_pb2.INTENT_CORDON)
    assert not await leader.ask(2, intent, force=True)
    assert leader.intents[1] >= Intent.DRAIN


async def test_a_cordoned_member_can_take_over_but_one_without_a_worker_cannot(leader):
    await leader.attach_workers(1)
    assert "m2 has no worker" in await leader.ask(1, DRAIN)
    await leader.attach_workers(2)
    assert not await leader.ask(2, admin_pb2.INTENT_CORDON)
    assert not await leader.ask(1, DRAIN)


async def test_members_that_serve_only_their_store_can_all_be_drained(leader):
    assert [await leader.ask(each, DRAIN) for each in (1, 2)] == ["", ""]


@pytest.mark.parametrize("has_served", [True, False])
async def test_the_last_drain_is_refused_while_all_workers_are_down(leader, has_served):
    if has_served:
        for run in leader.harness.runs.values():
            run.member.table.skip_epochs(1)
    else:
        unserved = admin_pb2.Health(problems=[admin_pb2.Problem(kind="no owner")])
        leader.survey.own_health = lambda: unserved
    assert not await leader.ask(1, DRAIN)
    assert "m2 is the last" in await leader.ask(2, DRAIN)
    assert not await leader.ask(1, DRAIN), "a repeat changes nothing"
    assert not await leader.ask(2, DRAIN, force=True)


async def test_of_two_concurrent_drains_one_is_refused(leader):
    await leader.attach_workers(1, 2)
    first, second = await asyncio.gather(leader.ask(1, DRAIN), leader.ask(2, DRAIN))
    assert (first, "m2 is the last" in second) == ("", True)


async def test_a_drain_whose_caller_has_given_up_counts_although_it_is_not_committed_yet(leader):
    await leader.attach_workers(1, 2)
    abandoned = asyncio.create_task(leader.driver.propose(SetIntent(1, Intent.DRAIN)))
    await asyncio.sleep(0)
    abandoned.cancel()
    assert leader.intents == [Intent.NONE, Intent.NONE]
    assert "m2 is the last" in await leader.ask(2, DRAIN)
    assert leader.intents == [Intent.DRAIN, Intent.NONE]


@pytest.mark.parametrize("reports", [True, False])
async def test_a_new_leader_waits_for_the_reports_but_not_for_ever(leader, monkeypatch, reports):
    await leader.attach_workers(1, 2)
    known = leader.member.coordinator.judge_now()
    unheard = known | {2: (Standing.UNHEARD, "has not reported")}
    judge = Mock(side_effect=[unheard, unheard, known]) if reports else Mock(return_value=unheard)
    monkeypatch.setattr(leader.member.coordinator, "judge_now", judge)
    monkeypatch.setattr(intents, "REPORTS_WAIT_S", 30 if reports else 0)
    refusal = await leader.ask(1, DRAIN)
    assert not refusal if reports else "m2 has not reported" in refusal


def test_a_member_is_the_last_if_it_may_serve_and_no_other_surely_does():
    serving = {each for each in Standing if receivers({0: each})}
    for own, *others in product(Standing, repeat=3):
        expected = own in {*serving, Standing.UNHEARD} and serving.isdisjoint(others)
        assert is_last_to_serve(0, dict(enumerate([own, *others]))) is expected


@pytest.mark.parametrize("given", [{}, {"force": True}])
def test_the_page_always_says_whether_its_drain_is_forced(given):
    _, request, _ = controls._admin_call(controls.Order("drain", "0" * 15 + "1", **given))
    assert (request.HasField("force"), request.force) == (True, bool(given))
