"""Decide whether `rollingUpdate.holdOnErrors` holds a rolling update. Pure.

A hold begins when a new pod fails where old ones do not. The comparison uses distinct failing keys
and not error rates. So a poison key counts once however often it is repeated, and an outage of a
dependency counts on both sides.

The hold is then recorded in `status.roll.errorHold`, with the limit that the pod has exceeded. The
old pods no longer matter, since their failures do not make the release any better. It ends when:

- The new pod is available, its calls succeed, and its failures are below the recorded limit. Fewer
  keys also fail when there is less traffic, so the record includes how many calls that takes.
- The template changes. An operator upgrade does not change it meanwhile (see `release`).
- A user turns `holdOnErrors` off, or sets the annotation `skip-drain-check`.

A release that raises an entity's version is never held. Its new pods fail while they wait for old
ones, and a pipeline must not roll it back.
"""

from dataclasses import replace
from math import ceil
from statistics import median_low

from parti_operator import names
from parti_operator.observed import MemberSeen, PodSeen, SidecarSeen
from parti_operator.plan.membership.replacing import is_lost_with_node
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_health import (
    is_healthy,
    is_outdated,
    may_raise_entity_version,
    needs_replacing,
    updated_members,
    why_unavailable,
)
from parti_operator.plan.model.roll_record import FAILED_PERCENT_MIN, ErrorHold, calls_to_reach
from parti_operator.plan.rollout.stopping import is_on_trial

FAILING_KEYS_MIN = 3  # beyond twice those of the worst old pod
CONNECT_MS = 10_000  # a ready pod's feeds get this long to reach their brokers

_Reports = list[tuple[SidecarSeen, int]]  # each with its member's weight


def plan_hold(state: ClusterState) -> ErrorHold | None:
    """Return `status.roll.errorHold`, or None if errors do not hold the roll."""
    before = recorded_hold(state)
    old = _reports_to_compare(state)
    holds = (_new_hold(state, member, old) for member in updated_members(state) if old)
    found = next(filter(None, holds), None)
    if before is None or _is_over(state, before):
        return found
    # A pod that is held for a restart or a feed may show only later that its calls fail.
    return replace(before, calls_min=found.calls_min) if found and not before.calls_min else before


def recorded_hold(state: ClusterState) -> ErrorHold | None:
    """Return the hold in the status, unless a user or a newer revision has ended it."""
    seen = state.observed.stateful_set
    is_newest = seen is not None and seen.update_revision in ("", state.roll.revision)
    return state.roll.error_hold if is_newest and _is_enabled(state) else None


def held_by_errors(state: ClusterState, _going: tuple[int, ...]) -> str:
    """Return the reason of the hold and what it waits for, or "".

    Only a pod of the revision can end a hold. So if none is left, one pod may get it again.
    """
    hold = plan_hold(state)
    if hold is None or (state.view is not None and not _updated(state)):
        return ""
    if not hold.calls_min:
        return hold.reason
    return f"{hold.reason}; waits for {hold.calls_min} or more calls in 30 s with few failures"


def unreported_errors(state: ClusterState, _going: tuple[int, ...]) -> str:
    """Return a message that names a healthy new pod that cannot be judged yet, or ""."""
    old = _reports_to_compare(state)
    if not old:
        return ""
    for member in updated_members(state):
        if not is_healthy(state, state.ordinal(member)):
            continue
        if (own := state.observed.sidecars.get(member.name)) is None:
            return f"holdOnErrors: {member.name} does not report its errors"
        if feeds := _unreached_feeds(own, old):
            return f"holdOnErrors: {member.name} is connecting the feed {feeds[0]}"
    return ""


def _is_enabled(state: ClusterState) -> bool:
    return state.spec.holds_on_errors and not state.is_annotated(names.SKIP_DRAIN_CHECK_ANNOTATION)


def _updated(state: ClusterState) -> list[PodSeen]:
    return [pod for pod in state.desired_pods if not is_outdated(state, pod)]


# --- the beginning of a hold


def _reports_to_compare(state: ClusterState) -> _Reports:
    """Return the reports of the old pods that count their failures; [] if no hold may begin."""
    if not _is_enabled(state) or not is_on_trial(state) or may_raise_entity_version(state):
        return []
    outdated = state.members_at(o for o in state.pods if needs_replacing(state, o))
    answers = ((state.observed.sidecars.get(member.name), member.capacity) for member in outdated)
    return [(seen, weight) for seen, weight in answers if seen and seen.failing_keys is not None]


def _new_hold(state: ClusterState, member: MemberSeen, old: _Reports) -> ErrorHold | None:
    """Return a hold if the member fails where old ones do not. A greater weight has more keys."""
    if (own := state.observed.sidecars.get(member.name)) is None:
        return None
    keys = [(seen.failing_keys or 0, max(1, member.capacity / max(1, each))) for seen, each in old]
    limit = ceil(FAILING_KEYS_MIN + 2 * max(count * factor for count, factor in keys))
    if feeds := () if _is_starting(state, member) else _unreached_feeds(own, old):
        listed = ", ".join(f"the feed {feed}" for feed in feeds)
        text = f"cannot reach the broker of {listed}, which old pods reach"
    elif _fails(own, limit):
        text = (
            f"failed {own.failed_calls} of {own.calls} calls, for {own.failing_keys} keys,"
            f" and the worst old pod for {max(count for count, _ in keys)} keys"
        )
    elif state.pods[state.ordinal(member)].last_exit and _only_old_pods_served(own, old):
        # A restarted sidecar has lost its counts, perhaps before the operator has seen them.
        text = "has restarted, and has no successful call yet"
    else:
        return None
    calls_min = _calls_min(own, old, limit) if _fails(own, limit) else 0
    return ErrorHold(member.name, f"holdOnErrors: {member.name} {text}", limit, feeds, calls_min)


def _unreached_feeds(own: SidecarSeen, old: _Reports) -> tuple[str, ...]:
    reached = {feed for seen, _ in old for feed in seen.feeds_connected}
    return tuple(sorted(own.feeds_disconnected & reached))


def _is_starting(state: ClusterState, member: MemberSeen) -> bool:
    """Return whether the pod is so new that its feeds report their first attempt to connect."""
    pod = state.pods[state.ordinal(member)]
    return not pod.ready or (bool(pod.ready_since) and state.since_ms(pod.ready_since) < CONNECT_MS)


def _calls_min(own: SidecarSeen, old: _Reports, keys_limit: int) -> int:
    """Return enough calls for a fault to show, but no more than half of a pod's present traffic.

    The new pod may have served for only a moment, so the old pods' median counts too. Their
    average would include a hot key, which the new pod may never get.
    """
    usual = max(own.calls, median_low(seen.calls for seen, _ in old))
    return min(calls_to_reach(keys_limit), usual // 2)


def _fails(own: SidecarSeen, keys_limit: float) -> bool:
    is_frequent = own.failed_calls * 100 >= own.calls * FAILED_PERCENT_MIN
    return is_frequent and (own.failing_keys or 0) >= keys_limit


def _only_old_pods_served(own: SidecarSeen, old: _Reports) -> bool:
    has_none = own.failing_keys is not None and own.calls <= own.failed_calls
    return has_none and any(seen.calls > seen.failed_calls for seen, _ in old)


# --- the end of a hold


def _is_over(state: ClusterState, hold: ErrorHold) -> bool:
    """Return whether the release has proved to work, or there is nothing left to protect."""
    if state.view is None:
        return False
    old = [pod for pod in state.observed.pods if is_outdated(state, pod)]
    if not old and not is_on_trial(state):
        return True
    # A hold can begin before the new pod has reported its versions. Without a working old pod,
    # every version above 1 would seem to be raised.
    has_old_versions = any(state.sidecar(pod) and is_healthy(state, pod.ordinal) for pod in old)
    if has_old_versions and may_raise_entity_version(state):
        return True
    live = [pod for pod in _updated(state) if not is_lost_with_node(state, pod)]
    named = [pod for pod in live if pod.name == hold.pod]
    return any(_has_recovered(state, pod, hold) for pod in named or live)


def _has_recovered(state: ClusterState, pod: PodSeen, hold: ErrorHold) -> bool:
    own = state.sidecar(pod)
    if own is None or why_unavailable(state, pod.ordinal) or _may_still_fail(own, hold):
        return False
    # While a dependency is down, calls may time out before they reach the release's fault.
    succeeded = own.calls - own.failed_calls - own.inconclusive_calls
    is_quiet_feed = bool(hold.feeds) and not own.calls
    works = succeeded > own.inconclusive_calls or is_quiet_feed
    return works and own.feeds_connected >= set(hold.feeds)


def _may_still_fail(own: SidecarSeen, hold: ErrorHold) -> bool:
    """Return whether the pod has too few calls to tell, or exceeds the limit for its traffic.

    The limit falls with the traffic, to half of the recorded one at `calls_min`.
    """
    calls = own.calls - own.inconclusive_calls
    share = min(1, calls / (2 * hold.calls_min)) if hold.calls_min else 1
    return calls < hold.calls_min or _fails(own, share * hold.keys_limit)
