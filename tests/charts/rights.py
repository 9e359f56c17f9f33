"""The RBAC permissions that the chart grants the operator, as (group, resource, verb)."""

from collections.abc import Iterable, Mapping
from itertools import product
from typing import Any

from tests.charts import chart

ROLE_KINDS = frozenset({"Role", "ClusterRole"})
Right = tuple[str, str, str]  # group, resource, verb


def rights_of(rules: Iterable[Mapping[str, Any]]) -> set[Right]:
    """Every right that the rules of a role give."""
    return {
        right
        for rule in rules
        for right in product(rule["apiGroups"], rule["resources"], rule["verbs"])
    }


def operator_rights(values: Mapping[str, Any]) -> set[Right]:
    """Return all permissions bound to the operator's service account, in any namespace."""
    rendered = chart.rendered(values)
    roles = {
        (one["kind"], one["metadata"].get("namespace"), one["metadata"]["name"]): one["rules"]
        for one in rendered
        if one["kind"] in ROLE_KINDS
    }
    found: set[Right] = set()
    for binding in (one for one in rendered if one["kind"].endswith("RoleBinding")):
        [subject] = binding["subjects"]
        assert subject["name"] == "parti-operator"
        place = binding["metadata"].get("namespace")
        role = binding["roleRef"]
        found |= rights_of(roles[role["kind"], place, role["name"]])
    return found
