"""A member that can dial the others, but cannot be dialled, fails over (G9)."""

import pytest

from parti_shard.leases.own_session import OwnSession
from tests.sim.availability_checks import SingleFault
from tests.sim.plan import usual_plan
from tests.sim.run import simulated
from tests.sim.timeline import S


def pauses_of(role):
    with simulated(usual_plan(1, 4, 3)) as sim:
        sim.load_on = False
        sim.timeline.run_until(2 * S)
        leader = sim.leader()
        others = [each for each in sim.processes() if each is not leader]
        by_role = {"voter" if p.me in leader.member.voters else "learner": p for p in others}
        victim = by_role.get(role, leader)
        pauses = SingleFault(sim).run("undiallable", victim)
        return pauses, victim.me in sim.raft_checks.canon.table.owner


@pytest.mark.slow_cases
@pytest.mark.parametrize("role", ["voter", "learner", "leader"])
def test_its_partitions_fail_over_as_after_a_crash(role):
    pauses, still_owns = pauses_of(role)
    pauses.check()
    assert not still_owns


@pytest.mark.slow
def test_the_check_detects_a_member_that_renews_without_hearing_a_leader(monkeypatch):
    next_frame = OwnSession.next_frame

    def renewing(*arguments, **options):
        return next_frame(*arguments, **options | {"hears_leader": True})

    monkeypatch.setattr(OwnSession, "next_frame", renewing)
    with pytest.raises(AssertionError, match="paused too long"):
        pauses_of("learner")[0].check()
