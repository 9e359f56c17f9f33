"""Mutants of the guards by which a bad release costs one pod."""

from typing import Final

from tests.mutants.mutant import Mutant

_FALLBACK: Final = "tests/parti_operator/plan/test_fallback.py::test_"
_HOLD: Final = "tests/parti_operator/plan/test_error_hold.py::test_"
_ROOM: Final = "tests/parti_operator/plan/test_room.py::test_"
_STOPPING: Final = "tests/parti_operator/plan/test_stopping.py::test_"
_WORKERS: Final = "tests/parti_operator/plan/test_worker_problems.py::test_"

RELEASES: Final = (
    Mutant(
        "failure-stops-nothing",
        "a failing pod does not stop its roll",
        "parti_operator/plan/rollout/stopping.py",
        "plan_stop",
        "if cause := _failure(state, ordinal):",
        "if cause := _failure(state, ordinal)[:0]:",
        (_STOPPING + "a_pod_that_kubernetes_refuses_to_create_stops_the_roll",),
    ),
    Mutant(
        "stop-ends-at-once",
        "a pod in a crash loop lets the roll take the next pod",
        "parti_operator/plan/rollout/stopping.py",
        "plan_stop",
        "if min(map(state.since_ms, moments)) >= _quiet_ms(state):",
        "if min(map(state.since_ms, moments)) >= 0:",
        (_STOPPING + "a_recovered_pod_continues_the_roll_once_it_has_stayed_healthy",),
    ),
    Mutant(
        "never-falls-back",
        "a pod that is created during a stop gets the failing revision",
        "parti_operator/plan/rollout/fallback.py",
        "falls_back",
        "return not (needs_newest or is_overridden) and fallback_of(state) is not None",
        "return False",
        (_STOPPING + "pods_that_are_created_without_the_operator_get_the_revision_that_served",),
    ),
    Mutant(
        "fallback-forgotten",
        "the fallback ends with its last pod",
        "parti_operator/plan/rollout/fallback.py",
        "fallback_of",
        "return None if is_superseded else recorded",
        "return None",
        (_STOPPING + "the_only_pod_keeps_its_fallback_and_that_revision_keeps_its_settings",),
    ),
    Mutant(
        "oversized-pod-excused",
        "a release whose pods fit no node goes on to further pods",
        "parti_operator/plan/rollout/room.py",
        "_lacks_room_anyway",
        "return lasts and pod.revision == seen.current_revision",
        "return lasts",
        (_ROOM + "a_bad_release_costs_one_pod_and_its_correction_reaches_all",),
    ),
    Mutant(
        "lost-bad-pod-excused",
        "a bad release gets another pod when the node of its first one dies",
        "parti_operator/plan/rollout/room.py",
        "_on_lost_nodes",
        "suspect = {seen.update_revision} - {seen.current_revision, *working}",
        "suspect = working - working",
        (_ROOM + "a_bad_release_gets_no_second_pod_when_the_node_of_its_first_dies",),
    ),
    Mutant(
        "raised-version-held",
        "a release that must not be rolled back counts as failed",
        "parti_operator/plan/rollout/error_hold.py",
        "_reports_to_compare",
        "if not _is_enabled(state) or not is_on_trial(state) or may_raise_entity_version(state):",
        "if not _is_enabled(state) or not is_on_trial(state):",
        (_HOLD + "a_roll_is_held_only_if_a_new_pod_fails_where_old_ones_do_not",),
    ),
    Mutant(
        "hold-forgotten",
        "a failed release gets all pods once the old pods fail too",
        "parti_operator/plan/rollout/error_hold.py",
        "plan_hold",
        "before = recorded_hold(state)",
        "before = None",
        (_HOLD + "only_the_new_pods_success_or_a_user_ends_a_hold",),
    ),
    Mutant(
        "upgrade-ends-hold",
        "an operator upgrade makes a new revision of a held release",
        "parti_operator/plan/rollout/release.py",
        "_next_release",
        "if state.observed.slot.granted and recorded_hold(state) is None:",
        "if state.observed.slot.granted:",
        (_HOLD + "an_operator_upgrade_waits_for_a_held_release_and_lets_other_clusters_go_first",),
    ),
    Mutant(
        "quiet-time-ends-hold",
        "a failed release gets all pods when few calls arrive",
        "parti_operator/plan/rollout/error_hold.py",
        "_may_still_fail",
        "return calls < hold.calls_min or _fails(own, share * hold.keys_limit)",
        "return _fails(own, share * hold.keys_limit)",
        (_HOLD + "a_hold_names_the_calls_that_end_it_which_the_same_traffic_reaches",),
    ),
    Mutant(
        "scale-up-gets-release",
        "the pods of a scale-up get a release that may be bad",
        "parti_operator/plan/rollout/rolling.py",
        "_creates_pod",
        "return has_successor and not _creates_other_pod(state, step)",
        "return has_successor",
        (_FALLBACK + "the_pods_of_a_scale_up_get_the_fallback",),
    ),
    Mutant(
        "lost-node-stops-release",
        "a lost node fails a release that works on other pods",
        "parti_operator/plan/rollout/stopping.py",
        "_failure",
        "is_lost = ordinal in state.pods and on_lost_node(state, state.pods[ordinal])",
        "is_lost = False",
        (_STOPPING + "a_lost_node_stops_only_a_revision_that_is_healthy_on_no_other_pod",),
    ),
    Mutant(
        "late-check-blocks-release",
        "pods with slow health checks block every release",
        "parti_operator/plan/model/pod_health.py",
        "health_problem",
        "is_starting = ordinal in state.roll.ordinals and not is_outdated(state, pod)",
        "is_starting = True",
        (_WORKERS + "one_late_check_of_a_serving_pod_counts_only_while_that_pod_is_new",),
    ),
)
