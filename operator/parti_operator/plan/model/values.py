"""The values that the planner returns. Pure.

A plan is run in this order: its actions up to the first failure, then the status, then the Events.
So anything that must be persisted before an action (the pod to bootstrap, the members that we
drain) is written in one pass, and the action follows in a pass that reads it back.
"""

from dataclasses import dataclass, field

from parti_operator.actions import Action
from parti_operator.names import EventReason
from parti_operator.observed import KubeObject
from parti_operator.plan.model.rollout_order import NOT_IN_ROLLOUT, RolloutState


@dataclass(frozen=True, slots=True)
class Event:
    """A Kubernetes Event to write for the PartiCluster."""

    reason: EventReason
    message: str
    warning: bool = False
    action: Action | None = field(default=None, compare=False)  # it is true only if this succeeds


@dataclass(frozen=True, slots=True)
class Plan:
    """The result of planning: what to do, what to report, and when to run the next pass."""

    actions: tuple[Action, ...]
    status: KubeObject  # the whole status of the PartiCluster
    events: tuple[Event, ...]
    requeue_after_ms: int
    needs_live_read: bool = False  # destructive actions were dropped; plan again from live reads
    rollout: RolloutState = NOT_IN_ROLLOUT  # this cluster's state in the operator upgrade

    def events_before(self, failed: Action) -> tuple[Event, ...]:
        """Return the Events that are true although the actions ended at a failed one."""
        undone = self.actions[self.actions.index(failed) :]
        return tuple(event for event in self.events if event.action not in undone)
