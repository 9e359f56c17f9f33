"""Every client and key gets its share of the budgets in `docs/internals/shared-budgets.md`."""

from collections import Counter

import pytest

from tests.overload import mixes
from tests.overload.mixes import FOR_EVER_S, KEYS, Mix


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(6))
def test_every_client_and_key_of_an_overloaded_partition_gets_answers(seed):
    """One client brings four times the capacity, and each other one a tenth of that."""
    mix = Mix(seed, ("partition", "key", "free")[seed % 3])
    mix.credits, keys, calls = 32, KEYS[mix.partition(3)], []
    work_s = 0.01 if mix.concurrency == "partition" else 0.2
    for name, per_s in {"bulk": 400, "a": 40, "b": 40}.items():
        client, own = (mix.rng.choice((1, 2, 3)), name), mix.rng.sample(keys, 3)
        calls += mix.add(own, mix.steadily(per_s), 2, work_s, client=client)
    mix.run()
    for group in (lambda call: call.client, lambda call: call.key):
        answers = Counter(group(call) for call in calls if call.timely and call.sent_s > 3)
        assert all(answers[group(call)] >= 3 for call in calls), answers


@pytest.mark.slow
def test_a_hot_key_that_fills_its_clients_window_leaves_room_for_its_neighbours():
    mix = Mix(1, "key")
    hot, neighbour, *_ = KEYS[mix.partition(1)]
    mix.add([hot], mix.steadily(150, 4), 4, FOR_EVER_S, request_bytes=250_000)
    mix.add_bystander(neighbour, request_bytes=250_000)
    mix.run()


@pytest.mark.slow
def test_a_slow_member_with_ever_new_keys_leaves_room_in_its_clients_window():
    mix = Mix(1, "partition")
    keys = [key for partition in mix.unused[3] for key in KEYS[partition]]
    mix.add(keys, mix.steadily(400, 3), 4, FOR_EVER_S, request_bytes=100_000)
    mix.add_bystander(KEYS[mix.partition()][0], request_bytes=100_000)
    mix.run()


@pytest.mark.slow
def test_clients_that_do_not_read_leave_others_their_reserve_for_large_replies():
    mix = Mix(11, "key")
    for situation in (mixes.long_calls, mixes.slow_reader, mixes.large_replies):
        situation(mix)
    mix.run()
