"""Build the pod annotations that keep the sidecar's ports out of a service mesh. Pure.

The sidecar starts before a classic proxy, hands over partitions while a proxy drains, and is called
by an operator that is usually outside the mesh. So its ports bypass the proxy.

A pod template asks for this with `parti.dev/mesh`. It is not the default, because these annotations
override the mesh's own lists of ports and take the traffic out of the mesh's encryption.
"""

from collections.abc import Mapping
from typing import Any, Final

from parti_operator import names
from parti_operator.spec import ClusterSpec

PROXY_CONTAINERS: Final = ("istio-proxy", "linkerd-proxy")
# The annotations that list the excluded inbound and outbound ports.
_EXCLUSIONS: Final = {
    "istio": (
        "traffic.sidecar.istio.io/excludeInboundPorts",
        "traffic.sidecar.istio.io/excludeOutboundPorts",
    ),
    "linkerd": ("config.linkerd.io/skip-inbound-ports", "config.linkerd.io/skip-outbound-ports"),
}
_ISTIO_NATIVE: Final = "sidecar.istio.io/nativeSidecar"


def mesh_of(template: Mapping[str, Any]) -> str:
    """Return the mesh that a pod template names, in lower case, or "" if it names none."""
    annotations = (template.get("metadata") or {}).get("annotations") or {}
    return str(annotations.get(names.MESH_ANNOTATION) or "").strip().lower()


def member_annotations(cluster: ClusterSpec) -> dict[str, str]:
    """Return the annotations to add to a member's pod template for the mesh that it names."""
    mesh = mesh_of(cluster.template)
    if not mesh:
        return {}
    annotations = cluster.template["metadata"]["annotations"]
    given = {key: value for key, value in annotations.items() if value is not None}
    # Older Istio versions redirect even the probes of excluded ports to their proxy. A classic
    # proxy starts only after the sidecar's startup probe has passed, so neither would ever start.
    native = {_ISTIO_NATIVE: "true"} if mesh == "istio" and _ISTIO_NATIVE not in given else {}
    return {**native, **missing_exclusions(cluster, given)}


def missing_exclusions(cluster: ClusterSpec, given: Mapping[str, str]) -> dict[str, str]:
    """Return the mesh's port lists that lack sidecar ports in `given`, with those appended."""
    completed = {}
    keys = _EXCLUSIONS.get(mesh_of(cluster.template), ())
    for key, ports in zip(keys, _bypassing_ports(cluster), strict=False):
        listed = [entry for each in given.get(key, "").split(",") if (entry := each.strip())]
        if missing := [str(port) for port in ports if not _is_listed(port, listed)]:
            completed[key] = ",".join([*listed, *missing])
    return completed


def _bypassing_ports(cluster: ClusterSpec) -> tuple[list[int], list[int]]:
    """Return the inbound and the outbound ports to exclude. The gateway's clients use the mesh."""
    outbound = [names.PEER_PORT, names.ADMIN_PORT]
    if cluster.gateway is not None:
        outbound.append(names.GATEWAY_LINK_PORT)
    probed = [names.HTTP_PORT] if cluster.entities is None else [names.HTTP_PORT, names.HOST_PORT]
    return sorted((*outbound, *probed)), outbound


def _is_listed(port: int, entries: list[str]) -> bool:
    """Return whether an entry is this port, or a range such as Linkerd's `5101-5103` with it."""
    bounds = ([bound.strip() for bound in entry.split("-")] for entry in entries)
    numeric = (each for each in bounds if all(bound.isdecimal() for bound in each))
    return any(int(each[0]) <= port <= int(each[-1]) for each in numeric)
