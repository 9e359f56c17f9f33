"""Keep what the children took from earlier pod templates until a rolling update has ended. Pure.

The Service's default ports, the NetworkPolicy and the backup job follow the template. A release may
be refused or stay stopped for days, and must not take them from the pods that still serve. The live
objects are the record of what those pods need.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

from parti_operator import names
from parti_operator.children.services import Ports, default_ports, generated_name
from parti_operator.spec import ClusterSpec

_PORT_FIELDS = ("name", "port", "targetPort", "protocol", "appProtocol")
_OF_SIDECAR = (names.ADMIN_PORT_NAME, names.HTTP_PORT_NAME)
_GAP_MAX = 16  # the operator closes only a few adjacent ports; a wider gap is a user's edit

Live = Mapping[str, Any] | None


@dataclass(frozen=True, slots=True)
class KeptPorts:
    """The ports of old and new pods together."""

    derived: Ports | None = None  # in place of the Service's default ports
    closed: frozenset[int] = frozenset()  # what the NetworkPolicy has closed so far


def kept_ports(
    cluster: ClusterSpec, service: Live, policy: Live, *, is_accepted: bool
) -> KeptPorts:
    """Return the ports for a rolling update.

    New ones are added once the template `is_accepted` by the API server, as they may be invalid.
    """
    closed = frozenset() if policy is None else _closed(policy)
    if service is None or cluster.service_ports:
        return KeptPorts(closed=closed)
    live = (port for port in service["spec"]["ports"] if port.get("name") not in _OF_SIDECAR)
    old = [{field: port[field] for field in _PORT_FIELDS if field in port} for port in live]
    return KeptPorts(_merged(old, default_ports(cluster)) if is_accepted else old, closed)


def _merged(old: Ports, new: Ports) -> Ports:
    """Return the old ports, and the new ones with other numbers under names that are free."""
    merged = list(old)
    for port in new:
        number, protocol = port["port"], port["protocol"]
        if all((each["port"], each.get("protocol")) != (number, protocol) for each in old):
            is_taken = any(each.get("name") == port["name"] for each in old)
            merged.append({**port, "name": generated_name(number, protocol)} if is_taken else port)
    return merged


def _closed(policy: Mapping[str, Any]) -> frozenset[int]:
    """Return the TCP ports between the ranges that a policy opens."""
    ranges = sorted(
        (port["port"], port["endPort"])
        for rule in policy["spec"].get("ingress") or ()
        for port in rule.get("ports") or ()
        if port.get("protocol") == "TCP" and "endPort" in port
    )
    gaps = (range(below + 1, above) for (_, below), (above, _) in pairwise(ranges))
    return frozenset(port for gap in gaps if len(gap) <= _GAP_MAX for port in gap)


def with_template_of_job(cluster: ClusterSpec, cron_job: Mapping[str, Any]) -> ClusterSpec:
    """Return the spec with a template from which the backup job inherits what it has now."""
    job = cron_job["spec"]["jobTemplate"]["spec"]["template"]
    both = (
        volume for each in (cluster.template, job) for volume in each["spec"].get("volumes") or ()
    )
    volumes = list({volume.get("name"): volume for volume in both}.values())
    labels = (job.get("metadata") or {}).get("labels")
    metadata = {**(cluster.template.get("metadata") or {}), "labels": labels}
    template = {"metadata": metadata, "spec": {**job["spec"], "volumes": volumes}}
    return replace(cluster, template=template)
