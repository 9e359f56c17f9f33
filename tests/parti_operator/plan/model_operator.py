"""A model of the reconciler's pass: plan from the cache, plan live, act, write the status.

Time can advance between any two steps, observations can be stale, sidecars can reply too late, and
the operator can crash before or after each action.
"""

from dataclasses import dataclass

from parti_operator import names
from parti_operator.plan import Plan, plan
from tests.parti_operator.plan.model_cluster import RefusedError
from tests.parti_operator.plan.model_harness import ForbiddenError, Harness
from tests.parti_operator.plan.model_kubernetes import Replies


@dataclass(frozen=True, slots=True)
class Pass:
    """The staleness, delays and crash to inject into one pass."""

    objects_age: int = 0  # ticks by which the cache lags
    replies_age: int = 0  # age of the sidecars' replies, in ticks
    ticks_between: int = 0  # ticks that elapse between two steps
    crash_after: int | None = None  # number of actions before a crash; None: no crash
    late: frozenset[int] = frozenset()  # ordinals of running sidecars that miss the deadline


UNDISTURBED = Pass()


def run(harness: Harness, how: Pass = UNDISTURBED) -> Plan:
    """Run one pass and return the last plan that it made."""
    replies = harness.replies_before[-min(how.replies_age + 1, len(harness.replies_before))]
    answering = harness.objects_before[-min(how.replies_age + 1, len(harness.objects_before))].pods
    objects = harness.objects_before[-min(how.objects_age + 1, len(harness.objects_before))]
    if not how.objects_age:
        objects = harness.objects()
    if not how.replies_age:
        replies = harness.replies()
    replies = _in_time(replies, how.late)
    made = plan(harness.observe(objects, replies, live=False), harness.now_ms)
    if any(action.destructive for action in made.actions):
        raise ForbiddenError("a destructive action was planned from the cache")
    version = harness.version if objects.resource is harness.resource else -1
    if made.actions or made.needs_live_read:
        objects, version = harness.objects(), harness.version
        known = {(pod.name, pod.uid) for pod in objects.pods}
        asked = {(pod.name, pod.uid) for pod in answering}
        same = {name for name, uid in known & asked}
        live = Replies({n: s for n, s in replies.sidecars.items() if n in same}, replies.view)
        made = plan(harness.observe(objects, live, live=True), harness.now_ms)
    for done, action in enumerate(made.actions):
        if how.crash_after is not None and done >= how.crash_after:
            return made
        _wait(harness, how)
        try:
            harness.carry_out(action)
        except RefusedError as refusal:
            harness.log.append(f"  refused: {refusal}")
            break
    if how.crash_after is not None:
        return made
    _wait(harness, how)
    try:
        harness.write_status(made.status, version)
    except RefusedError as refusal:
        harness.log.append(f"  status: {refusal}")
    return made


def _in_time(replies: Replies, late: frozenset[int]) -> Replies:
    """Return the replies without the late ones. The view is part of the leader's reply."""
    sidecars = {n: s for n, s in replies.sidecars.items() if names.ordinal(n) not in late}
    missed = {s.member_id for n, s in replies.sidecars.items() if n not in sidecars}
    has_view = replies.view is not None and replies.view.leader not in missed
    return Replies(sidecars, replies.view if has_view else None)


def _wait(harness: Harness, how: Pass) -> None:
    for _ in range(how.ticks_between):
        harness.tick()


def settle(harness: Harness, passes: int = 250) -> None:
    """Run passes without faults until the cluster is ready and idle. Raises AssertionError."""
    calm = 0
    for _ in range(passes):
        made = run(harness)
        harness.tick()
        # The phase stays Ready during a short election, so check the leader too.
        silent = harness.cluster is None or not harness.cluster.leader
        busy = (
            made.actions or made.needs_live_read or silent or harness.status.get("phase") != "Ready"
        )
        calm = 0 if busy else calm + 1
        if calm == 3:
            return
    raise AssertionError(f"it does not settle; status {dict(harness.status)}")
