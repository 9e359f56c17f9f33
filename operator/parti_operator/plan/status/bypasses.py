"""Warn about Services that reach the servers behind a gateway directly. Pure.

Such a Service usually remains from a Deployment. Its requests reach any pod, not their key's owner.
"""

from parti_operator import names
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import LISTED_MAX
from parti_operator.spec.template_rules import running_containers


def bypass_warnings(state: ClusterState) -> list[str]:
    """Return a warning for each of the first few Services that bypass the gateway."""
    if state.spec.gateway is None:
        return []
    number = state.spec.gateway.server.port
    containers = running_containers(state.spec.template["spec"])
    declared = (port for container in containers for port in container.get("ports") or ())
    server = {number, *(port.get("name") for port in declared if port["containerPort"] == number)}
    bypassing = sorted(
        service.name
        for service in state.observed.other_services
        if service.selector and server.intersection(service.targets)
        if any(service.selector.items() <= pod.labels.items() for pod in state.observed.pods)
    )
    return [
        f"Service {name} bypasses the gateway: it sends to the server's port {number}, so a key's"
        f" requests reach any pod; {gateway_advice(state)}"
        for name in bypassing[:LISTED_MAX]
    ]


def gateway_advice(state: ClusterState) -> str:
    """Return how a user points a Service at the gateway."""
    selector = names.selector(state.ref.name)
    return f"give it the selector {selector} and the targetPort {names.GATEWAY_PORT}"
