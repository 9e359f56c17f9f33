"""Three routers under random faults. Replay one seed: `PARTI_SEED=N pytest <this file>`."""

import pytest

from parti_shard.ids import PartitionId
from tests.parti_shard.router_harness import MEMBERS, PARTITIONS, Harness
from tests.support.seeds import chosen_seeds

SEEDS = chosen_seeds(8, new=100)


def event_logs(harness: Harness) -> str:
    lines = []
    for member in MEMBERS:
        for partition in range(PARTITIONS):
            lines.append(f"-- member {member}, partition {partition}")
            lines.extend(harness.nodes[member].router.event_log(PartitionId(partition)))
    return "\n".join(lines)


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", SEEDS)
def test_the_guarantees_hold_under_random_faults(seed: int) -> None:
    harness = Harness(seed)
    try:
        harness.run(6_000)
        harness.settle()
        harness.run(4_000)
        silent = [uid for uid, message in harness.oracle.sent.items() if not message.outcome]
        assert not silent, f"without an outcome: {silent[:5]}"
        everywhere = list(range(PARTITIONS))
        last = [
            uid for node in harness.nodes.values() for uid in harness.send(node, everywhere, 900)
        ]
        harness.run(1_000)
        unserved = {uid: harness.oracle.sent[uid].outcome for uid in last}
        assert set(unserved.values()) == {"OK"}, f"unserved after the faults ended: {unserved}"
    except AssertionError as error:
        error.add_note(f"replay: PARTI_SEED={seed}, at {harness.now_ms} ms\n{event_logs(harness)}")
        raise
    assert harness.oracle.outcomes["OK"] > 200, harness.oracle.outcomes


@pytest.mark.slow
def test_the_seeds_together_reach_every_kind_of_outcome() -> None:
    seen: set[str] = set()
    for seed in range(100, 108):
        harness = Harness(seed)
        harness.run(3_000)
        seen.update(harness.oracle.outcomes)
    assert seen >= {
        "OK",
        "CONNECTION_LOST/UNKNOWN",
        "DEADLINE_EXCEEDED/NO",
        "DEADLINE_EXCEEDED/UNKNOWN",
        "OVERLOADED/NO",
        "OWNER_LOST/UNKNOWN",
        "WORKER_LOST/UNKNOWN",
    }, seen
