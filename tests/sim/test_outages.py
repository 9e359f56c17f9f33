"""Graceful stops, slow disks and flapping members do not stop a cluster."""

import pytest
from msgspec.structs import replace

from parti_raft.replica.election_backoff import ElectionBackoff
from parti_shard.leader import voter_rules
from parti_sidecar.membership.drain import VOTE_WAIT_MS
from tests.sim.availability_checks import AvailabilityChecks
from tests.sim.plan import OUTAGE_SEEDS_FROM, usual_plan
from tests.sim.reports import report
from tests.sim.run import run_seed, simulated
from tests.sim.steps import run_for, stop, voters, wait
from tests.sim.timeline import MS, S

NO_LOAD_US = (900 * S, 901 * S)


def serves_everything(sim):
    answers, partitions = [], list(range(sim.plan.partitions))
    done = [answers.append] * len(partitions)
    client = next(p.machine.client for p in sim.processes() if not p.paused)
    assert client.send(partitions, 1_000, idempotent_share=0, done=done)
    wait(sim, lambda: len(answers) == len(partitions), 2 * S)
    return all(answers)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(OUTAGE_SEEDS_FROM, OUTAGE_SEEDS_FROM + 8))
def test_partitions_are_served_during_faults(seed):
    result = run_seed(seed)
    assert not result.error, report(result)
    assert result.counts["availability: probe served"]


@pytest.mark.slow_cases
@pytest.mark.parametrize("together", [True, False], ids=["together", "in turn"])
@pytest.mark.parametrize(
    ("members", "votes", "stops"), [(5, 3, 2), (6, 3, 3), (7, 7, 4), (2, 1, 1)]
)
def test_stopping_voters_fail_no_request(members, votes, stops, together):
    with simulated(usual_plan(1, members, votes)) as sim:
        run_for(sim, 2 * S)
        going = voters(sim)[:stops]
        for group in [going] if together else zip(going):
            stop(sim, *group)
        run_for(sim, 3 * S)  # longer than the leases
        assert serves_everything(sim)
        assert set(sim.message_checks.outcomes) <= {"OK", "gone"}


@pytest.mark.slow
def test_a_learner_that_is_promoted_as_it_stops_hands_the_vote_on():
    with simulated(usual_plan(1, 5, 3)) as sim:
        run_for(sim, 2 * S)
        leader, voter, _ = voters(sim)
        learner = sim.machines[-1].process
        promotion = voter_rules.Replace(voter.me, learner.me)
        for machine in sim.machines:
            machine.slow_sync_us = 20 * MS
        learner.machine.worker.die()
        wait(sim, lambda: not learner.member.owns_anything, 10 * S)
        leader.member.leadership.voters._carry_out(promotion, leader.now_ms())
        stop(sim, learner)
        assert learner.me not in leader.member.voters
        assert not leader.member.replica.conf_state.voters_outgoing


@pytest.mark.slow
def test_a_stop_waits_for_the_vote_only_for_a_bounded_time(monkeypatch):
    """A leader of an older release does not move the vote."""
    monkeypatch.setattr(voter_rules, "_stopping_voter", lambda _: None)
    with simulated(usual_plan(1, 4, 3)) as sim:
        run_for(sim, 2 * S)
        stop(sim, voters(sim)[1], within_us=(VOTE_WAIT_MS + 400) * MS)


@pytest.mark.slow
def test_the_spread_over_zones_is_restored_when_the_voter_returns():
    with simulated(usual_plan(1, 5, 3)) as sim:
        run_for(sim, 2 * S)
        alone_in_its_zone = sim.machines[2]
        stop(sim, alone_in_its_zone.process)
        assert len(voters(sim)) == 3
        sim.bring_up(alone_in_its_zone)
        wait(sim, lambda: {p.machine.zone for p in voters(sim)} == set("abc"), 5 * S)


@pytest.mark.slow_cases
@pytest.mark.parametrize(("members", "votes"), [(2, 1), (5, 3), (5, 5)])
def test_a_cluster_whose_members_all_stop_at_once_starts_again(members, votes):
    with simulated(usual_plan(1, members, votes)) as sim:
        run_for(sim, 2 * S)
        stop(sim, *sim.processes(), within_us=7 * S)
        for machine in sim.machines:
            sim.bring_up(machine)
        run_for(sim, 3 * S)
        assert serves_everything(sim)


def replace_leader(seed, sync_ms, slow, *, returns):
    """Lose the leader of three voters, `slow` of which sync slowly; return the terms it takes."""
    with simulated(replace(usual_plan(seed, 3, 3), send_every_us=NO_LOAD_US)) as sim:
        run_for(sim, 2 * S)
        leader, *_ = processes = voters(sim)
        before = leader.member.replica.raw.term
        for process in processes[-slow:]:
            process.machine.slow_sync_us = sync_ms * MS
        leader.pause()
        if returns:
            sim.timeline.after(1_200 * MS, leader.resume)
        AvailabilityChecks(sim)
        wait(sim, lambda: sim.leader() and sim.leader().member.replica.raw.term > before, 60 * S)
        wait(sim, lambda: serves_everything(sim) and sim.leader(), 60 * S)
        return sim.leader().member.replica.raw.term - before


@pytest.mark.slow_cases
@pytest.mark.parametrize(("slow", "returns"), [(3, True), (3, False), (1, False)])
@pytest.mark.parametrize("sync_ms", [500, 1_000, 3_000])
def test_a_lost_leader_is_replaced_within_eight_terms_on_slow_disks(sync_ms, slow, returns):
    assert replace_leader(1, sync_ms, slow, returns=returns) <= 8


@pytest.mark.slow
def test_the_judge_of_availability_detects_endless_elections(monkeypatch):
    monkeypatch.setattr(ElectionBackoff, "tick", lambda *_, **__: 0)
    with pytest.raises(AssertionError, match="was not served"):
        replace_leader(1, 1_000, 3, returns=False)


@pytest.mark.slow
def test_partitions_return_after_a_restart_of_every_member_and_its_changes_of_leader():
    plan = usual_plan(1, 4, 3)
    plan = replace(plan, partitions=30, policy=replace(plan.policy, partition_cooldown_ms=500))
    with simulated(replace(plan, replica=replace(plan.replica, snapshot_every_entries=8))) as sim:
        run_for(sim, 4 * S)
        table = sim.raft_checks.canon.table
        before = list(table.owner)
        for machine in sim.machines:
            stop(sim, machine.process)
            assert table.owner != before
            sim.bring_up(machine)
            wait(sim, lambda each=machine: not each.process.driver.why_not_ready(), 5 * S)
        wait(sim, lambda: table.owner == before, 5 * S)
