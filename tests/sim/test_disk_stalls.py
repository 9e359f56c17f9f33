"""A stalled disk costs no more than a crash (G9), and slow disks cause no needless failover."""

from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from parti_shard.leases.own_session import OwnSession
from parti_shard.levels import FIRST_LEVEL, NEWEST_LEVEL
from parti_shard.state_machine.commands import Pin
from parti_sidecar.running.member_states import why_not_ready
from tests.sim.availability_checks import SingleFault
from tests.sim.plan import usual_plan
from tests.sim.run import simulated
from tests.sim.store_user import PositionWriter
from tests.sim.timeline import MS, S

SETTLED_US = 2 * S


@contextmanager
def cluster(members=3, level=NEWEST_LEVEL):
    """Yield a settled cluster and its processes, the leader first."""
    plan = replace(usual_plan(1, members, 3), initial_level=level)
    with simulated(plan) as sim:
        sim.load_on = False
        sim.timeline.run_until(SETTLED_US)
        yield sim, sorted(sim.processes(), key=lambda process: process is not sim.leader())


def write_through(process):
    for name in ("first writer", "second writer"):
        PositionWriter(process.machine, process.sim.fork_rng(name), name)


def has_lease(process):
    return process.member.lease_remaining_ms(process.now_ms()) > 0


@pytest.mark.slow_cases
@pytest.mark.parametrize("level", [NEWEST_LEVEL, FIRST_LEVEL])
@pytest.mark.parametrize("inwards", [True, False], ids=["move to it", "move from it"])
@pytest.mark.parametrize("victim", [1, 0], ids=["follower", "leader"])
def test_a_stall_during_a_move_costs_no_more_than_a_crash(victim, inwards, level):
    with cluster(level=level) as (sim, processes):
        stalled, other = processes[victim], processes[2]
        source, target = (other, stalled) if inwards else (stalled, other)
        pin = Pin(sim.raft_checks.canon.table.owner.index(source.me), target.me)

        def move_once_stalled():
            if stalled.machine.stalled_until_us:
                processes[0].propose(pin, lambda _: None)
            else:
                sim.timeline.after(MS, move_once_stalled)

        move_once_stalled()
        SingleFault(sim).run("stalled disk", stalled).check()
        assert stalled.me not in sim.raft_checks.canon.table.owner


@pytest.mark.slow
def test_a_lasting_stall_pauses_nothing_more_and_the_vote_moves():
    with cluster(members=4) as (sim, (leader, *_)):
        SingleFault(sim).run("stalled disk", leader, at_least_us=35 * S).check()
        assert leader.me not in sim.leader().member.voters


@pytest.mark.slow
def test_the_check_detects_a_stalled_member_that_keeps_renewing(monkeypatch):
    monkeypatch.setattr(OwnSession, "disks_measured", lambda *_: None)
    with cluster() as (sim, processes), pytest.raises(AssertionError, match="paused too long"):
        SingleFault(sim).run("stalled disk", processes[1]).check()


@pytest.mark.slow
def test_a_member_names_its_stalled_disk_and_returns_with_it():
    with cluster() as (sim, (leader, stalled, _)):
        write_through(leader)
        stalled.machine.stalled_until_us = 7 * S
        sim.timeline.run_until(6_900 * MS)
        assert 4_000 < stalled.driver.reading().disk_stalled_ms < 5_000
        assert stalled.me not in leader.member.table.owner
        assert "the disk is stalled" in why_not_ready(stalled.member, stalled.now_ms())
        sim.timeline.run_until(9 * S)
        assert not stalled.member.disk.is_stalled
        assert has_lease(stalled)
        events = [line for line in sim.event_log if " disk " in line]
        assert ["is stalled" in line for line in events] == [True, False], events


@pytest.mark.slow_cases
@pytest.mark.parametrize("stalling", [2, 1])
def test_a_stalled_leader_stays_if_the_others_could_not_elect_a_successor(stalling):
    with cluster() as (sim, (leader, *others)):
        term = leader.member.replica.raw.term
        leader.machine.stalled_until_us = 60 * S
        leader.propose(Pin(0, leader.member.table.owner[0]), lambda _: None)
        sim.timeline.run_until(SETTLED_US + 1 * S)
        for process in others[:stalling]:
            process.machine.stalled_until_us = 60 * S
        sim.timeline.run_until(8 * S)
        assert [process.member.replica.raw.term for process in others] == [term, term]
        assert all(map(has_lease, others))


@pytest.mark.slow
def test_a_stalled_leader_hands_over_to_slow_disks():
    """Their syncs take longer than Raft waits for a transfer."""
    with cluster() as (sim, (leader, *others)):
        leader.machine.stalled_until_us = 60 * S
        for process in others:
            process.machine.slow_sync_us = 800 * MS
        leader.propose(Pin(0, leader.member.table.owner[0]), lambda _: None)
        sim.timeline.run_until(12 * S)
        assert sim.leader() in others


@pytest.mark.slow
@pytest.mark.parametrize(("slow", "sync_ms"), [(1, 1_000), (4, 3_000), (4, 60_000)])
def test_no_session_ends_because_one_disk_is_slow_or_all_stall(slow, sync_ms):
    with cluster(members=4) as (sim, processes):
        sessions = dict(sim.raft_checks.canon.table.sessions)
        write_through(processes[2])
        for process in processes[-slow:]:
            process.machine.slow_sync_us = sync_ms * MS
        sim.timeline.run_until(18 * S)
        assert sim.raft_checks.canon.table.sessions == sessions
        assert not any(process.member.coordinator.stats.expired for process in processes)


@pytest.mark.slow
@pytest.mark.parametrize("sync_ms", [2_000, 2_200, 3_000])
@pytest.mark.parametrize("victim", [1, 0], ids=["follower", "leader"])
def test_a_disk_that_is_too_slow_for_a_lease_loses_its_partitions(victim, sync_ms):
    with cluster() as (sim, processes):
        sim.load_on = True
        write_through(processes[2])
        processes[victim].machine.slow_sync_us = sync_ms * MS
        sim.timeline.run_until(10 * S)
        assert processes[victim].me not in sim.raft_checks.canon.table.owner
        sim.timeline.run_until(16 * S)
        outcomes = sim.message_checks.outcomes
        assert outcomes["OK"] > max(50, 0.97 * outcomes.total()), outcomes
