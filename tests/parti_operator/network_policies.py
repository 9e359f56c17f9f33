"""Evaluate a NetworkPolicy's ingress rules, as the Kubernetes API defines them."""

from collections.abc import Mapping
from typing import Any


def admits(
    policy: Mapping[str, Any],
    port: int,
    labels: Mapping[str, str] | None = None,
    *,
    same_namespace: bool = True,
) -> bool:
    """Return whether a pod with these labels may connect to a TCP port of the selected pods."""
    return any(
        any(_covers(each, port) for each in rule["ports"])
        and (
            "from" not in rule
            or any(_selects(peer, labels or {}, same_namespace) for peer in rule["from"])
        )
        for rule in policy["spec"]["ingress"]
    )


def _covers(entry: Mapping[str, Any], port: int) -> bool:
    first = entry["port"]
    return bool(entry["protocol"] == "TCP" and first <= port <= entry.get("endPort", first))


def _selects(peer: Mapping[str, Any], labels: Mapping[str, str], same_namespace: bool) -> bool:  # noqa: FBT001
    assert not peer.get("namespaceSelector"), "only the selector of all namespaces is implemented"
    in_scope = same_namespace or "namespaceSelector" in peer
    return bool(in_scope and peer["podSelector"]["matchLabels"].items() <= labels.items())
