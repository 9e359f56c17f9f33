"""Whole clusters in which workers die, and one partition may be the cause."""

from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from parti_shard.state_machine.commands import Intent, Pin, SetIntent, Split
from tests.sim.plan import FATAL_SEEDS, FATAL_STEPS, make_plan, mortal_plan
from tests.sim.reports import report
from tests.sim.run import run_seed, simulated
from tests.sim.timeline import MS, S
from tests.support.seeds import chosen_seeds

pytestmark = pytest.mark.slow


def passes(sim, duration_us):
    sim.timeline.run_until(sim.timeline.now_us + duration_us)


def until(sim, condition, within_us=10 * S):
    end_us = sim.timeline.now_us + within_us
    while not condition():
        assert sim.timeline.now_us < end_us, "\n".join(sim.event_log)
        passes(sim, 10 * MS)


def table_of(sim):
    return sim.raft_checks.canon.table


def propose(sim, command):
    sim.leader().propose(command, lambda _outcome: None)


def confining(sim):
    """Return the process that has confined the fatal partition, if any."""
    found = (p for p, member in sim.members() if sim.kubelet.partition in member.router.confined())
    return next(found, None)


def is_served(sim, partitions, within_us=300 * MS):
    outcomes = []
    done = [outcomes.append] * len(partitions)
    sim.machines[0].client.send(list(partitions), within_us // MS, idempotent_share=1, done=done)
    until(sim, lambda: len(outcomes) == len(partitions))
    return all(outcomes)


def others(sim):
    return [each for each in range(sim.plan.partitions) if each != sim.kubelet.partition]


@contextmanager
def confinement(step="load", **changes):
    with simulated(replace(mortal_plan(1, step, voters=3), **changes)) as sim:
        until(sim, lambda: confining(sim))
        yield sim


@pytest.mark.parametrize("step", FATAL_STEPS)
def test_a_fatal_partition_is_confined_and_the_others_are_served(step):
    with confinement(step) as sim:
        host = confining(sim)
        for _ in range(7):
            assert is_served(sim, others(sim))
            assert not is_served(sim, [sim.kubelet.partition]) or step == "background"
            passes(sim, 500 * MS)  # together longer than other suspects wait
        assert confining(sim) is host
        assert table_of(sim).owner.count(host.me) == 1
        assert len(set(sim.kubelet.deaths)) <= 2
        assert sim.leader().member.last_report(host.me).suspects[sim.kubelet.partition].is_confined


def test_a_repaired_partition_is_served_and_its_member_gets_its_share_again():
    with confinement() as sim:
        host, sim.kubelet.is_fatal = confining(sim), False
        until(sim, lambda: table_of(sim).owner.count(host.me) == 3)
        assert is_served(sim, range(9))


@pytest.mark.parametrize("operation", ["move", "drain", "release"])
def test_a_confined_partition_leaves_with(operation):
    with confinement() as sim:
        host, partition = confining(sim), sim.kubelet.partition
        sim.kubelet.is_fatal = False
        if operation == "move":
            target = next(p for p, member in sim.members() if member.router.worker_attached)
            propose(sim, Pin(partition, target.me))
        elif operation == "drain":
            propose(sim, SetIntent(host.me, Intent.DRAIN))
        else:
            sim.failover_checks.interrupted.add(host.me)
            host.stop_gracefully(host.machine.start)
        until(sim, lambda: table_of(sim).owner[partition] != host.me, 500 * MS)
        assert is_served(sim, [partition])


def test_a_new_leader_leaves_a_confined_partition_where_it_is():
    with confinement() as sim:
        host, leader = confining(sim), sim.leader()
        leader.member.transfer_leader(next(p.me for p in sim.processes() if p is not leader))
        until(sim, lambda: sim.leader() not in (None, leader))
        passes(sim, 2 * S)
        assert confining(sim) is host
        assert is_served(sim, others(sim))


def test_a_split_finishes_without_the_worker_and_the_fatal_part_stays():
    with confinement(splits=(18,)) as sim:
        host, killed = confining(sim), set(sim.kubelet.deaths)
        propose(sim, Split(18))
        until(sim, lambda: table_of(sim).partitions == 18 and not table_of(sim).splits.pending, S)
        assert not host.router.worker_attached
        until(sim, lambda: confining(sim) is host)
        assert set(sim.kubelet.deaths) == killed


def test_a_member_with_suspects_serves_everything_only_if_no_other_can():
    with confinement() as sim:
        host, sim.kubelet.restart = confining(sim), lambda _machine: None
        sim.kubelet.is_fatal = False
        until(sim, lambda: all(member.router.worker_attached for _, member in sim.members()))
        cordoned, dead = (each for each in sim.processes() if each is not host)
        propose(sim, SetIntent(cordoned.me, Intent.CORDON))
        passes(sim, 50 * MS)
        dead.machine.worker.die()
        until(sim, lambda: table_of(sim).owner.count(cordoned.me) == 8, 200 * MS)
        passes(sim, 100 * MS)
        propose(sim, SetIntent(cordoned.me, Intent.DRAIN))
        until(sim, lambda: table_of(sim).owner.count(host.me) == 9, 300 * MS)
        assert host.router.suspects(host.now_ms())
        assert is_served(sim, range(9))


@pytest.mark.parametrize("apart_us", [0, 5 * MS, 30 * MS])
def test_if_all_workers_crash_all_partitions_return_with_them(apart_us):
    with simulated(mortal_plan(1)) as sim:
        passes(sim, 2 * S)
        for machine in sim.machines:
            machine.worker.die()
            passes(sim, apart_us)
        until(sim, lambda: all(member.router.worker_attached for _, member in sim.members()))
        assert is_served(sim, range(9), 500 * MS)


@pytest.mark.parametrize("frozen_ms", [0, 1_200, 3_000])
def test_partitions_move_when_their_worker_is_killed_or_dropped(frozen_ms):
    """The sidecar tolerates 1,300 ms of silence."""
    with simulated(mortal_plan(1)) as sim:
        passes(sim, 2 * S)
        process, sim.kubelet.restart = sim.processes()[1], lambda _machine: None
        if frozen_ms:
            process.machine.worker.freeze(frozen_ms * MS)
            passes(sim, 1_250 * MS)
            assert table_of(sim).owner.count(process.me) == 3
        else:
            process.machine.worker.die()
        passes(sim, 200 * MS)
        assert table_of(sim).owner.count(process.me) == (3 if frozen_ms == 1_200 else 0)
        assert is_served(sim, range(9))


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(8, new=40, first=FATAL_SEEDS.start))
def test_workers_die_or_freeze_at_any_step(seed):
    seed = FATAL_SEEDS[seed % len(FATAL_SEEDS)]
    assert make_plan(seed).mortal
    result = run_seed(seed)
    assert not result.error, report(result)
