"""Parse and validate the spec of a PartiCluster into a `ClusterSpec`. Pure."""

from parti_operator.spec.parsing import parse, read_names, read_ref, read_tls
from parti_operator.spec.problems import InvalidSpecError, Problem
from parti_operator.spec.rules import warnings
from parti_operator.spec.values import (
    CAPACITY_DEFAULT,
    VOTERS_ALLOWED,
    ChildNames,
    ClusterRef,
    ClusterSpec,
    Mode,
    OrdinalWeight,
    Placement,
    Policy,
    Rebalance,
    RebalanceMode,
    Retention,
    ServiceType,
    Sidecar,
    Storage,
    Strategy,
    Timeouts,
    TopologySpread,
)

__all__ = [
    "CAPACITY_DEFAULT",
    "VOTERS_ALLOWED",
    "ChildNames",
    "ClusterRef",
    "ClusterSpec",
    "InvalidSpecError",
    "Mode",
    "OrdinalWeight",
    "Placement",
    "Policy",
    "Problem",
    "Rebalance",
    "RebalanceMode",
    "Retention",
    "ServiceType",
    "Sidecar",
    "Storage",
    "Strategy",
    "Timeouts",
    "TopologySpread",
    "parse",
    "read_names",
    "read_ref",
    "read_tls",
    "warnings",
]
