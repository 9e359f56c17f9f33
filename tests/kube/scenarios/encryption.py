"""How far a PartiCluster is encrypted, and the fault that each step has to survive."""

from __future__ import annotations

from tests.kube.scenarios.installation import Installation
from tests.kube.scenarios.objects import NAME
from tests.kube.scenarios.world import World

STEPS_DEADLINE_S = 600.0


def encrypted(world: World) -> tuple[str, str]:
    """The condition."""
    rows = {row["type"]: row for row in world.status().get("conditions", ())}
    return rows["Encrypted"]["status"], rows["Encrypted"]["reason"]


def mode(world: World) -> str:
    """What members are told."""
    found = world.child("api/v1", "configmaps", f"{NAME}-tls-mode")
    return "" if found is None else str(found["data"]["mode"])


def kill_operator(world: World, installation: Installation) -> None:
    """The one that leads; another follows."""
    holder = installation.holder()
    world.kill_container(installation.pod(installation.leader()), "operator")
    world.wait("another one to lead", lambda: installation.holder() not in {"", holder})
