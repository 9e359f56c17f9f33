"""Read a PartiCluster's encryption state, and kill the operator during a TLS change."""

from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.installation import Installation
from tests.kube.scenarios.objects import NAME

STEPS_DEADLINE_S = 600.0


def encrypted(harness: Harness) -> tuple[str, str]:
    """Return the status and reason of the Encrypted condition."""
    rows = {row["type"]: row for row in harness.status().get("conditions", ())}
    return rows["Encrypted"]["status"], rows["Encrypted"]["reason"]


def mode(harness: Harness) -> str:
    """Return the TLS mode in the members' ConfigMap, or "" if there is none."""
    found = harness.child("api/v1", "configmaps", f"{NAME}-tls-mode")
    return "" if found is None else str(found["data"]["mode"])


def kill_operator(harness: Harness, installation: Installation) -> None:
    """Kill the leading operator and wait until another takes over."""
    holder = installation.holder()
    harness.kill_container(installation.pod(installation.leader()), "operator")
    harness.wait("another operator to lead", lambda: installation.holder() not in {"", holder})
