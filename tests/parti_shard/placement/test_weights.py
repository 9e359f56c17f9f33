"""Weights of items: summed from the store, balanced by placement, acted on by the leader."""

import random
from collections import Counter
from typing import Any

import pytest

from parti_common.formats import items
from parti_kv.codec import encode_command
from parti_kv.commands import ANY_REVISION, Op, Writes
from parti_kv.store import KvStore
from parti_shard.keys import partition_of
from parti_shard.leader.coordinator import Coordinator
from parti_shard.placement import item_weights
from parti_shard.placement.eligibility import Standing
from parti_shard.placement.item_weights import ItemWeights
from parti_shard.placement.planning import PlanInputs, make_plan
from parti_shard.placement.strategies import Problem, place
from parti_shard.state_machine.commands import Split
from parti_shard.state_machine.policy import Strategy
from tests.parti_shard.leader.scenes import Scene
from tests.support.seeds import chosen_seeds


def write(store: KvStore, name: str, value: bytes | None) -> None:
    key = items.key_of(items.prefix_of("s"), name)
    op = Op.DELETE if value is None else Op.PUT
    store.apply(encode_command(Writes([op], [key], [value or b""], [ANY_REVISION], [0]), 1))


def weighing(weight: int) -> bytes:
    return items.value_of(items.ItemSpec("any", weight))


def placed(weights: list[int], current: Any, capacity: Any, **more: Any) -> list[Any]:
    partitions: Any = list(range(len(weights)))
    problem = Problem(partitions, current, current, capacity, weights=weights, **more)
    return place(Strategy.BALANCED, problem)


def carried(owners: list[Any], weights: list[int]) -> Counter[int]:
    sums: Counter[int] = Counter()
    for owner, weight in zip(owners, weights, strict=True):
        sums[owner] += weight
    return sums


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(10, new=10))
def test_sums_follow_the_store(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(item_weights, "STEP_KEYS", 3)
    chance, store, partitions = random.Random(seed), KvStore(), 3
    weights, model = ItemWeights(store), dict[str, int]()
    for _ in range(20):
        for _ in range(chance.randrange(30)):
            name, weight = f"a/{chance.randrange(2 + seed % 10 * 4)}", chance.randrange(4)
            write(store, name, weighing(weight) if weight else None)
            model[name] = weight
            if chance.random() < 0.03:
                store.history.begin_after(store.revision)
            if chance.random() < 0.02:
                partitions *= 2
            if chance.random() < 0.4:
                weights.step(partitions)
        for _ in range(30):
            weights.step(partitions)
        sums = carried([partition_of(n.encode(), partitions) for n in model], [*model.values()])
        assert weights.sums == ([sums[p] for p in range(partitions)] if sums.total() else None)
        assert weights.complete
        assert not weights.step(partitions)


def test_leader_and_clients_read_any_value_alike() -> None:
    odd = [b"", b"\xff", b"[]", b"5", b'{"\xff":1}', b'{"data":' + b"[" * 100_000]
    numbers = (
        b"0",
        b"-1",
        b"2.5",
        b"2.0",
        b"true",
        b'"3"',
        b"7",
        b"1000000",
        b"1000001",
        b"9" * 5000,
    )
    for value in odd + [b'{"weight":%s}' % weight for weight in numbers]:
        write(store := KvStore(), "a", value)
        weights = ItemWeights(store)
        weights.step(1)
        assert weights.sums == [items.read_item(b"a", value).weight], value[:40]


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(10, new=10))
def test_uneven_weights_end_near_the_mean(seed: int) -> None:
    chance, weights = random.Random(seed), [0] * 64
    for _ in range(300):
        weights[chance.randrange(64)] += min(100, int(chance.paretovariate(0.8)))
    owners = placed(weights, [1 + p % 5 for p in range(64)], dict.fromkeys(range(1, 6), 100))
    assert max(carried(owners, weights).values()) <= 1.05 * sum(weights) / 5


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=10))
def test_a_plan_that_was_carried_out_asks_for_nothing_more(seed: int) -> None:
    chance = random.Random(seed)
    for _ in range(300):
        capacity = {m: chance.choice((1, 100, 100, 300)) for m in range(1, chance.randint(2, 7))}
        weights = [chance.choice((0, 0, 1, 5, 1_000)) for _ in range(chance.randint(1, 30))]
        current = [chance.choice((0, *capacity)) for _ in weights]
        owners = placed(weights, current, capacity, pins={0: 1})
        assert owners[0] == 1
        assert set(owners) <= set(capacity)
        assert placed(weights, owners, capacity, pins={0: 1}) == owners


def test_few_items_spread_and_leave_the_counts_even() -> None:
    owners = placed([500, 1] + [0] * 58, sorted([1, 2, 3] * 20), {1: 1, 2: 1, 3: 1})
    assert owners[0] != owners[1]
    assert Counter(owners) == {1: 20, 2: 20, 3: 20}


def test_capacity_counts() -> None:
    assert Counter(placed([5] * 8, [1] * 8, {1: 100, 2: 300})) == {1: 2, 2: 6}


def test_a_small_gain_and_a_partition_that_moved_lately_move_nothing() -> None:
    assert placed([103, 1, 100], [1, 1, 2], {1: 1, 2: 1}) == [1, 1, 2]
    assert placed([5, 5], [1, 1], {1: 1, 2: 1}, reluctant=frozenset({0, 1})) == [1, 1]


def test_weights_are_added_to_measured_load() -> None:
    owners = placed([100, 0, 0, 0], [0] * 4, {1: 1, 2: 1}, load=[0, 300, 300, 300])
    assert owners.count(owners[0]) == 1


def test_the_leader_moves_by_weight_and_its_successor_leaves_it_so(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scene, store = Scene(partitions=8), KvStore()

    def run() -> int:
        commands = 0
        for _ in range(150):
            scene.renew(1)
            scene.renew(2)
            commands += len(scene.settle(100))
        return commands

    scene.coordinator = Coordinator(scene.table, scene.keeper, store)
    scene.coordinator.became_leader(0)
    run()
    for number in range(60):
        write(store, f"t{number}", weighing(1))
    write(store, "whale", weighing(1_000))
    assert run()
    owners = list(scene.table.owner)
    assert owners.count(owners[partition_of(b"whale", 8)]) == 1
    monkeypatch.setattr(item_weights, "STEP_KEYS", 1)  # it reads for longer than it coalesces
    scene.coordinator.became_leader(scene.now_ms)
    assert run() == 0


def test_a_parent_weighs_what_its_unborn_children_will() -> None:
    scene = Scene(partitions=4)
    scene.table.level = 2
    scene.apply([Split(8)])
    standings = dict.fromkeys(scene.table.members, Standing.RECEIVES)
    plan = make_plan(scene.table, PlanInputs(standings, weights=[1, 1, 1, 1, 50, 0, 0, 0]))
    first, *others = plan.targets.values()
    assert first not in others
    outdated = make_plan(scene.table, PlanInputs(standings, weights=[51, 1, 1, 1]))
    assert len(outdated.targets) == 4
