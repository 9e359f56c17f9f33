"""From a look to what is to be done: pure, one small module per concern.

`plan` for a PartiCluster that can be carried out, `refuse` for one that cannot.
"""

from parti_operator.plan.invalid_spec import refuse
from parti_operator.plan.model.values import Event, Plan
from parti_operator.plan.planner import plan

__all__ = ["Event", "Plan", "plan", "refuse"]
