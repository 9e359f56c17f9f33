"""Short leases and grace periods, with workers that freeze or die and leaders that pause."""

import pytest
from msgspec.structs import replace

from parti_shard.leases.lease import STEPS_PER_TTL_MIN
from tests.sim.plan import DROP_SEEDS, FAILOVER_SEEDS, FREEZE_SEEDS, FREEZES, make_plan, usual_plan
from tests.sim.reports import report
from tests.sim.run import run_seed, simulated
from tests.sim.timeline import MS, S

CASES = ("outcome: OK", "fault: silent worker", "fault: worker crash", "fault: stall leader")


def test_the_plans_vary_the_lease_and_the_grace() -> None:
    plans = [make_plan(seed) for seed in FAILOVER_SEEDS[:100]]
    times = {(plan.lease_ttl_ms, plan.router.worker_grace_ms) for plan in plans}
    assert min(times) == (700, 1)
    assert {lease_ms > grace_ms for lease_ms, grace_ms in times} == {False, True}


@pytest.mark.slow
def test_no_handler_overlaps_and_no_healthy_member_expires() -> None:
    missing = set(CASES)
    for seed in FAILOVER_SEEDS[:4]:
        result = run_seed(seed)
        assert not result.error, report(result)
        missing = {case for case in missing if not result.counts[case]}
    assert not missing


@pytest.mark.slow
def test_no_handler_overlaps_if_a_move_follows_the_drop_of_its_worker() -> None:
    missing = {f"after a drop: {operation}" for operation in ("move", "drain", "stop")}
    for seed in DROP_SEEDS[:4]:
        result = run_seed(seed)
        assert not result.error, report(result)
        missing = {case for case in missing if not result.counts[case]}
    assert not missing


@pytest.mark.slow
def test_no_handler_overlaps_if_its_worker_freezes_at_any_step() -> None:
    missing = {f"fault: {name}" for name in FREEZES}
    for seed in FREEZE_SEEDS[:6]:
        result = run_seed(seed)
        assert not result.error, report(result)
        missing = {case for case in missing if not result.counts[case]}
    assert not missing


@pytest.mark.slow
@pytest.mark.parametrize(("lease_ms", "pause_ms"), [(700, 300), (2_000, 3_000)])
def test_a_leader_that_keeps_pausing_expires_only_the_dead_member(lease_ms, pause_ms) -> None:
    with simulated(replace(usual_plan(1, members=3, voters=1), lease_ttl_ms=lease_ms)) as sim:
        timeline, table = sim.timeline, sim.raft_checks.canon.table
        timeline.run_until(3 * S)
        leader = sim.leader()
        healthy, dead = (process for process in sim.processes() if process is not leader)
        session = table.members[healthy.me].session
        assert table.members[dead.me].session
        dead.machine.crash(power=True)
        for _ in range(STEPS_PER_TTL_MIN + 1):
            leader.pause()
            timeline.run_until(timeline.now_us + pause_ms * MS)
            leader.resume()
            timeline.run_until(timeline.now_us + 60 * MS)
        assert not table.members[dead.me].session
        assert table.members[healthy.me].session == session
