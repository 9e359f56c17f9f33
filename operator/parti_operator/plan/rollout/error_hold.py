"""The predicate of `rollingUpdate.holdOnErrors`: a new pod fails where old ones do not. Pure.

It compares distinct failing keys and not error rates. So a poison key counts once however often it
is repeated, and an outage of a dependency counts on both sides.
"""

from __future__ import annotations

from parti_operator import names
from parti_operator.observed import SidecarSeen
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_health import (
    is_healthy,
    may_raise_entity_version,
    needs_replacing,
    updated_members,
)

FAILED_PERCENT_MIN = 5
FAILING_KEYS_MIN = 3  # beyond twice those of the worst old pod


def excess_errors(state: ClusterState, _going: tuple[int, ...]) -> str:
    """Return a message that names the first such pod and its counts, or "".

    A release that raises an entity's version is never held. Its new pods fail while they wait for
    old ones, and a pipeline must not roll it back.
    """
    if not state.spec.holds_on_errors or state.is_annotated(names.SKIP_DRAIN_CHECK_ANNOTATION):
        return ""
    sidecars = state.observed.sidecars
    outdated = state.members_at(o for o in state.pods if needs_replacing(state, o))
    answers = ((sidecars.get(member.name), member.capacity) for member in outdated)
    old = [(seen, weight) for seen, weight in answers if seen and seen.failing_keys is not None]
    if not old or may_raise_entity_version(state):
        return ""
    for member in updated_members(state):
        own, subject = sidecars.get(member.name), f"holdOnErrors: {member.name}"
        if own is None and is_healthy(state, state.ordinal(member)):
            return f"{subject} does not report its errors"
        if own and (feeds := _feeds_of_old_pods_only(own, old)):
            return f"{subject} cannot reach the broker of {feeds}, which old pods reach"
        if own and (counts := _excess_keys(own, member.capacity, old)):
            # The first counts stay, or every pass would write the status and cause another pass.
            text = f"{subject} failed "
            return state.roll.reason if state.roll.reason.startswith(text) else text + counts
        if own and state.pods[state.ordinal(member)].last_exit and _only_old_pods_served(own, old):
            # A restarted sidecar has lost its counts, which may have held the release.
            return f"{subject} has restarted, and has no successful call yet"
    return ""


def _only_old_pods_served(own: SidecarSeen, old: list[tuple[SidecarSeen, int]]) -> bool:
    has_none = own.failing_keys is not None and own.calls <= own.failed_calls
    return has_none and any(seen.calls > seen.failed_calls for seen, _ in old)


def _feeds_of_old_pods_only(own: SidecarSeen, old: list[tuple[SidecarSeen, int]]) -> str:
    reached = {feed for seen, _ in old for feed in seen.feeds_connected}
    return ", ".join(f"the feed {feed}" for feed in sorted(own.feeds_disconnected & reached))


def _excess_keys(own: SidecarSeen, weight: int, old: list[tuple[SidecarSeen, int]]) -> str:
    """Describe the counts if they are too high. A pod with a greater weight has more keys."""
    keys = [(seen.failing_keys or 0, max(1, weight / max(1, theirs))) for seen, theirs in old]
    limit = FAILING_KEYS_MIN + 2 * max(count * factor for count, factor in keys)
    if (own.failing_keys or 0) < limit or own.failed_calls * 100 < own.calls * FAILED_PERCENT_MIN:
        return ""
    return (
        f"{own.failed_calls} of {own.calls} calls, for {own.failing_keys} keys,"
        f" and the worst old pod for {max(count for count, _ in keys)} keys"
    )
