"""When all members stop together, each keeps its lease until it has handed over."""

from functools import partial
from random import Random

import pytest

from parti_shard.state_machine.commands import Intent, SetIntent
from parti_sidecar.membership.drain import QUORUM_MARGIN_MS
from tests.sim.plan import usual_plan
from tests.sim.run import simulated
from tests.sim.steps import run_for, stop, voters, wait
from tests.sim.timeline import MS, S


def delay_releases(sim, process, delay_us):
    """Let a worker release late; return a list that says for each release whether it was leased."""
    worker, leased = process.machine.worker, []
    give_back = worker._give_back

    def release(epoch):
        leased.append(not epoch.cut and process.member.lease_remaining_ms(process.now_ms()) > 0)
        give_back(epoch)

    worker._give_back = lambda epoch: sim.timeline.after(delay_us, partial(release, epoch))
    return leased


def give_everything_to(sim, owner):
    leader = sim.leader()
    for process in sim.processes():
        if process is not owner:
            leader.spawn(leader.driver.propose(SetIntent(process.me, Intent.DRAIN)))
    wait(sim, lambda: set(owner.member.table.owner) == {owner.me}, 5 * S)
    run_for(sim, 200 * MS)


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(12))
def test_a_slow_member_hands_over_under_its_lease(seed):
    rng = Random(seed)
    with simulated(usual_plan(seed, *rng.choice([(3, 3), (4, 3), (5, 3), (5, 5)]))) as sim:
        run_for(sim, 2 * S)
        slow = rng.choice(processes := list(sim.processes()))
        if seed % 2:
            give_everything_to(sim, slow)
        leased = delay_releases(sim, slow, 3 * S)  # longer than a lease
        for process in processes:
            late_us = rng.randrange(500 * MS) if process is slow else 0
            sim.timeline.after(late_us, partial(process.stop_gracefully, lambda: None))
        wait(sim, lambda: not any(process.alive for process in processes), 7 * S)
        assert set(leased) == {True}
        assert slow.member.session.is_closed


@pytest.mark.slow
def test_only_a_needed_voter_stays_and_only_until_the_handover_ends():
    with simulated(plan := usual_plan(1, 3, 3)) as sim:
        run_for(sim, 2 * S)
        slow, first, second = voters(sim)
        give_everything_to(sim, slow)
        leased = delay_releases(sim, slow, 3 * S)
        slow.stop_gracefully(lambda: None)
        stop(sim, first, within_us=300 * MS)  # its vote is not needed
        stop(sim, second, within_us=(3_200 + QUORUM_MARGIN_MS) * MS)
        assert leased == [True] * plan.partitions


@pytest.mark.slow_cases
@pytest.mark.parametrize("order", [(1, 2), (0, 1), (2, 0)])
def test_a_voter_that_stops_alone_does_not_wait_although_it_is_needed(order):
    with simulated(usual_plan(1, 3, 3)) as sim:
        run_for(sim, 2 * S)
        processes = voters(sim)
        for index in order:
            stop(sim, processes[index], within_us=500 * MS)
