"""G6 and G8 in virtual time. `PARTI_SEED=7` replays a mix, and `PARTI_SEED=0-99` runs many."""

from functools import partial

import pytest

from tests.overload import mixes
from tests.overload.judge import assert_useful
from tests.overload.mixes import FOR_EVER_S, KEYS, Mix
from tests.support.seeds import chosen_seeds

SEEDS = chosen_seeds(10, new=100)


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", SEEDS)
def test_a_generated_mix_harms_no_bystander_and_does_useful_work(seed):
    mix, names = mixes.generated(seed)
    try:
        mix.run()
    except AssertionError as error:
        error.add_note(f"replay: PARTI_SEED={seed}; {names} with concurrency {mix.concurrency}")
        raise


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "share"), [(169, 0.9), (189, 0.9), (340, 0.9), (27010200010, 0.85)]
)
def test_a_hot_key_that_moves_beside_long_calls_keeps_its_usual_share(seed, share):
    """New seeds of this kind need only `ONE_CREDIT_SHARE`, which would hide a loss of a third."""
    mix, names = mixes.generated(seed, moved_hot_share=share)
    assert ("hot_key" in names, mix.hot_share) == (True, share)
    assert mix.concurrency == "key"
    assert {"long_calls", "moves"} <= set(names)
    mix.run()


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("situation", "concurrency"),
    [
        (mixes.overload, "partition"),
        (mixes.hot_key, "key"),
        (mixes.stuck_handlers, "partition"),
        (mixes.long_calls, "free"),
        (mixes.slow_member, "partition"),
        (mixes.large_replies, "partition"),
    ],
)
def test_one_situation_harms_no_bystander(situation, concurrency):
    mix = Mix(1, concurrency)
    situation(mix)
    mix.run()


@pytest.mark.slow
@pytest.mark.parametrize("has_slow_readers", [False, True])
def test_replies_of_1_mib_leave_room_beside_32_stuck_partitions(has_slow_readers):
    mix = Mix(18, "partition")
    mixes.stuck_handlers(mix)
    mixes.stuck_handlers(mix)
    if has_slow_readers:
        mixes.slow_reader(mix)
    mixes.large_replies(mix)
    mix.run()


@pytest.mark.slow
def test_a_slow_reader_does_not_make_other_clients_send_one_message_at_a_time():
    mix = Mix(1, "partition")
    mixes.slow_reader(mix)
    for _ in range(8):
        mix.add_bystander(KEYS[mix.partition()][0])
    mix.run()


@pytest.mark.slow
def test_a_burst_of_60000_to_one_key_is_served_whole_and_in_order_across_a_move():
    mix = Mix(1, "key")
    mixes.burst(mix, 60_000)
    mix.moves.append((mix.calls[0].sent_s + 0.5, mix.movable[-1]))
    mix.run()


@pytest.mark.slow
@pytest.mark.parametrize(("per_s", "request_bytes"), [(35_000, 0), (400, 100_000)])
def test_a_backlog_beyond_the_clients_window_leaves_room_for_others(per_s, request_bytes):
    mix = Mix(1, "partition")
    keys = [key for _ in range(8) for key in KEYS[mix.partition(3)]]
    mix.add(keys, mix.steadily(per_s, 2.5), 4, FOR_EVER_S, request_bytes=request_bytes)
    mix.add_bystander(KEYS[mix.partition()][0], request_bytes=request_bytes)
    mix.run()


@pytest.mark.slow
def test_large_messages_to_a_stuck_partition_leave_room_at_its_owner():
    mix = Mix(1, "partition")
    mix.credits, keys = 16, KEYS[mix.partition(2)]
    for client in ((2, "main"), (3, "main")):
        mix.add(keys, [0.5] * 80, 4, FOR_EVER_S, request_bytes=500_000, client=client)
    mix.add_bystander(KEYS[mix.partition(2)][0], request_bytes=500_000)
    mix.run()


@pytest.mark.slow
def test_large_messages_to_stuck_partitions_leave_room_to_park_others_in_a_move():
    mix = Mix(1, "partition")
    for name in "abcde":
        keys, client = KEYS[mix.partition(3)], (1, name)
        mix.add(keys, [0.1] * 256, 9, FOR_EVER_S, client=client)
        mix.add(keys, mix.steadily(15, 3), 6, 0, request_bytes=500_000, client=client)
    mix.moves.append((4, mix.partition()))
    times_s = [4 + n / 50 for n in range(6)]
    calls = mix.add(KEYS[mix.moves[0][1]][:1], times_s, 1, 0, request_bytes=500_000)
    mix.checks.append(partial(mixes.assert_whole_and_in_order, calls))
    mix.run()


@pytest.mark.slow_cases
@pytest.mark.parametrize(("credits_", "partitions", "handlers"), [(1_024, 1, 256), (64, 16, 64)])
def test_a_backlog_that_waits_only_in_sidecars_is_shed_there(credits_, partitions, handlers):
    """The credits limit how many handlers run, so the worker sees no queue."""
    mix = Mix(1, "free")
    mix.credits = credits_
    keys = [KEYS[mix.partition(3)][0] for _ in range(partitions)]
    calls = mix.add(keys, mix.steadily(3 * handlers / 0.5), 2, 0.5)
    settled = [call for call in calls if call.sent_s > 3]
    mix.checks.append(partial(assert_useful, settled, handlers, 5, mixes.END_S))
    mix.run()


@pytest.mark.slow
def test_at_four_fifths_of_the_capacity_rare_long_calls_fail_no_call():
    mix = Mix(1, "partition")
    calls = mix.add(KEYS[mix.partition()][:1], mix.steadily(40, 20), 2, 0.01)
    for call in calls[::100]:
        call.work_s = 1
    mix.checks.append(partial(mixes.assert_whole_and_in_order, calls))
    mix.run()
