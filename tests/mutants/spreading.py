"""Mutants of the rules by which the operator moves voters apart."""

from typing import Final

from tests.mutants.mutant import Mutant

_FILE: Final = "parti_operator/plan/settings/spreading.py"
_SPREADING: Final = "tests/parti_operator/plan/test_spreading.py::test_"

SPREADING: Final = (
    Mutant(
        "voter-evicted-at-once",
        "a voter is evicted before the leader could move a vote",
        _FILE,
        "_once_calm",
        "if state.since_ms(since) < CALM_MS:",
        "if state.since_ms(since) < 0:",
        (_SPREADING + "nothing_is_drained_before_the_cluster_has_been_calm_for_a_while",),
    ),
    Mutant(
        "voter-evicted-undrained",
        "a voter is evicted while it owns partitions",
        _FILE,
        "_once_calm",
        "evict = EvictPod(pod.name, pod.uid) if is_drained(state, pod.ordinal) else None",
        "evict = EvictPod(pod.name, pod.uid)",
        (_SPREADING + "followers_move_to_the_free_nodes",),
    ),
    Mutant(
        "voter-evicted-while-unhealthy",
        "a voter is evicted while another pod is unhealthy",
        _FILE,
        "_is_calm",
        "and all(is_healthy(state, ordinal) for ordinal in range(state.want))",
        "and True",
        (_SPREADING + "an_obstacle_leaves_the_pods_alone_and_fires_the_alert",),
    ),
    Mutant(
        "voter-evicted-from-cordoned-node",
        "a voter is evicted from a node that would not take it back",
        _FILE,
        "_obstacle",
        "if node not in usable:",
        "if not usable:",
        (_SPREADING + "no_pod_is_evicted_from_a_node_that_would_not_take_it_back",),
    ),
    Mutant(
        "futile-eviction-repeated",
        "a pod that the scheduler puts back is evicted again and again",
        _FILE,
        "_why_not_again",
        "if len(usable_nodes(state)) > last.nodes:",
        "if len(usable_nodes(state)) >= last.nodes:",
        (_SPREADING + "a_pod_that_the_scheduler_puts_back_is_evicted_once",),
    ),
    Mutant(
        "returned-node-missed",
        "the voters stay together although a drained node is back",
        _FILE,
        "_current",
        "eviction = replace(before, nodes=min(before.nodes, len(usable_nodes(state))))",
        "eviction = before",
        (_SPREADING + "a_futile_eviction_is_repeated_when_a_node_returns",),
    ),
    Mutant(
        "blind-eviction-not-repeated",
        "without nodes, a drain uses up the only eviction",
        _FILE,
        "_current",
        "is_timed = state.observed.nodes is None",
        "is_timed = False",
        (
            _SPREADING
            + "without_nodes_a_futile_eviction_is_repeated_at_growing_intervals_and_then_given_up",
        ),
    ),
    Mutant(
        "evictions-never-given-up",
        "a flapping node causes evictions without end",
        _FILE,
        "_why_not_again",
        "if tries >= TRIES_MAX:",
        "if tries < 0:",
        (
            _SPREADING
            + "without_nodes_a_futile_eviction_is_repeated_at_growing_intervals_and_then_given_up",
        ),
    ),
)
