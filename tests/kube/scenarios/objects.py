"""The objects that the scenarios apply: a PartiCluster of our application, and its shared notes."""

from collections.abc import Mapping
from typing import Any

NAME = "orders"
PARTITIONS = 64
PER_S = 20  # messages a second from each pod
COOLDOWN = "2s"  # the default 10 s would delay balancing after each new pod
FOLDER = "/notes"
# A container's first process would otherwise lose a SIGTERM that arrives during its imports.
_WITH_SIGTERM_BLOCKED = ("env", "--block-signal=TERM")
WORKER, LOAD, SIDECAR = "worker", "load", "parti-sidecar"
_CLAIM = "notes"

Document = dict[str, Any]


def notes_claim() -> Document:
    """Return the claim of the notes folder, which pods on several nodes must be able to mount."""
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": _CLAIM},
        "spec": {
            "accessModes": ["ReadWriteMany"],
            "resources": {"requests": {"storage": "1Gi"}},
        },
    }


def parti_cluster(image: str, spec: Mapping[str, Any]) -> Document:
    """Return a PartiCluster that runs our application from `image`, with `spec` merged in."""
    load = ["tests.kube.app.load", FOLDER, str(PER_S), str(PARTITIONS)]
    pod = {
        "containers": [
            _container(WORKER, image, ["tests.kube.app.worker", FOLDER]),
            _container(LOAD, image, load) | {"command": [*_WITH_SIGTERM_BLOCKED, "python", "-m"]},
        ],
        "volumes": [{"name": _CLAIM, "persistentVolumeClaim": {"claimName": _CLAIM}}],
    }
    return {
        "apiVersion": "parti.dev/v1alpha1",
        "kind": "PartiCluster",
        "metadata": {"name": NAME},
        "spec": {
            "replicas": 3,
            "partitions": PARTITIONS,
            "placement": {"cooldown": COOLDOWN},
            "template": {"spec": pod},
            **spec,
        },
    }


def _container(name: str, image: str, arguments: list[str]) -> Document:
    mounts = [{"name": _CLAIM, "mountPath": FOLDER}]
    return {**container(name, image, *arguments), "volumeMounts": mounts}


def container(name: str, image: str, *arguments: str) -> Document:
    """Return a container that the restricted Pod Security profile admits."""
    return {
        "name": name,
        "image": image,
        "args": list(arguments),
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
        },
    }
