"""The limits of the Kubernetes objects that the operator reads."""

from parti_operator.kube.decoding import DEPTH_MAX
from tools.limit_tables.rows import row

_TESTS = "parti_operator/kube/test_decoding.py::test_"

RESOURCES = (
    row(
        "Nesting in a PartiCluster, or in an object with its label",
        f"{DEPTH_MAX:,} levels",
        "`InvalidSpec` names the field, and changes wait.",
        f"{_TESTS}a_field_that_is_too_deep_is_named_and_its_neighbours_are_read",
    ),
)
