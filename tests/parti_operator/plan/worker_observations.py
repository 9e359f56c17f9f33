"""Observations of sidecars whose workers have problems."""

from tests.parti_operator.plan.observations import sidecar

NO_DATABASE = {"database_problem": "password authentication failed"}


def sidecars(**changes):
    """Return three sidecars, with changes for the pods named as in `pod2={...}`."""
    return {f"orders-{o}": sidecar(o, **changes.get(f"pod{o}", {})) for o in range(3)}
