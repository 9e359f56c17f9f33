"""The planner: pure functions from an observation to actions, a status and Events.

`plan` handles a valid PartiCluster, and `refuse` one whose spec is invalid.
"""

from parti_operator.plan.invalid_spec import refuse
from parti_operator.plan.model.values import Event, Plan
from parti_operator.plan.planner import plan

__all__ = ["Event", "Plan", "plan", "refuse"]
