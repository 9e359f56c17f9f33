"""A minimal apiserver client that uses the administrator's certificate."""

import contextlib
import http.client
import json
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.kube.testbed.certificates import DNS_USER
from tests.kube.testbed.commands import TestbedError
from tests.kube.testbed.layout import PREFIX

CALL_DEADLINE_S = 10.0
_MADE = frozenset({200, 201, 202})
_EXISTS = 409
STORAGE_SHARED, STORAGE_LOCAL = "standard", "node-local"


class Api:
    """A client of the apiserver at a port of 127.0.0.1."""

    def __init__(self, certificates: Path, port: int) -> None:
        self._port = port
        self._context = ssl.create_default_context(cafile=str(certificates / "ca.crt"))
        self._context.load_cert_chain(certificates / "admin.crt", certificates / "admin.key")

    def call(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Send a request; return the status and the body, parsed if it is a JSON object."""
        with self._connected() as connection:
            payload = None if body is None else json.dumps(body)
            connection.request(method, path, payload, {"Content-Type": "application/json"})
            answer = connection.getresponse()
            text = answer.read()
            return answer.status, json.loads(text) if text[:1] == b"{" else text.decode()

    def _connected(self) -> contextlib.AbstractContextManager[http.client.HTTPSConnection]:
        return contextlib.closing(self._connection())

    def _connection(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(
            "127.0.0.1", self._port, context=self._context, timeout=CALL_DEADLINE_S
        )

    def ready(self) -> bool:
        """Return whether the apiserver's /readyz succeeds."""
        with contextlib.suppress(OSError, http.client.HTTPException):
            return self.call("GET", "/readyz")[0] == 200
        return False

    def items(self, path: str) -> list[dict[str, Any]]:
        """Return the items of the list at `path`."""
        status, answer = self.call("GET", path)
        if status != 200:
            raise TestbedError(f"listing {path}: {answer}")
        found: list[dict[str, Any]] = answer["items"]
        return found

    def create(self, path: str, body: dict[str, Any]) -> None:
        """Create an object unless it already exists."""
        status, answer = self.call("POST", path, body)
        if status not in _MADE and status != _EXISTS:
            raise TestbedError(f"making {body['kind']} {body['metadata']['name']}: {answer}")

    def node_ready(self, name: str) -> bool:
        """Return whether the node's Ready condition is True."""
        with contextlib.suppress(OSError, http.client.HTTPException):
            status, answer = self.call("GET", f"/api/v1/nodes/{name}")
            return status == 200 and condition(answer, "Ready") == "True"
        return False


class PollingApi(Api):
    """A client that reuses one connection until it fails: connecting costs far more than a call."""

    def __init__(self, certificates: Path, port: int) -> None:
        super().__init__(certificates, port)
        self._kept = self._connection()

    @contextlib.contextmanager
    def _connected(self) -> Iterator[http.client.HTTPSConnection]:
        try:
            yield self._kept
        except BaseException:
            self._kept.close()  # the next call reconnects
            raise


def condition(document: dict[str, Any], kind: str) -> str:
    """Return the status of an object's condition: "True", "False", "Unknown", or "" if absent."""
    conditions = document.get("status", {}).get("conditions") or []
    return next((str(c["status"]) for c in conditions if c["type"] == kind), "")


def first_objects() -> list[tuple[str, dict[str, Any]]]:
    """Return the objects that a new cluster needs: RBAC for DNS, and storage classes."""
    group = "rbac.authorization.k8s.io"
    verbs = ["list", "watch"]
    role = {
        "apiVersion": f"{group}/v1",
        "kind": "ClusterRole",
        "metadata": {"name": DNS_USER},
        "rules": [
            {"apiGroups": [""], "resources": ["services", "pods", "namespaces"], "verbs": verbs},
            {
                "apiGroups": ["discovery.k8s.io"],
                "resources": ["endpointslices"],
                "verbs": verbs,
            },
        ],
    }
    binding = {
        "apiVersion": f"{group}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": DNS_USER},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": DNS_USER},
        "subjects": [{"kind": "User", "name": DNS_USER}],
    }
    return [
        (f"/apis/{group}/v1/clusterroles", role),
        (f"/apis/{group}/v1/clusterrolebindings", binding),
        *(
            ("/apis/storage.k8s.io/v1/storageclasses", _storage_class(name, default=default))
            for name, default in ((STORAGE_SHARED, True), (STORAGE_LOCAL, False))
        ),
    ]


def _storage_class(name: str, *, default: bool) -> dict[str, Any]:
    """Return a storage class.

    Shared volumes bind immediately. With WaitForFirstConsumer, all pods that share a volume would
    be scheduled on the first pod's node.
    """
    note = {"storageclass.kubernetes.io/is-default-class": str(default).lower()}
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": name, "annotations": note},
        "provisioner": f"{PREFIX}/{name}",
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer" if name == STORAGE_LOCAL else "Immediate",
        "allowVolumeExpansion": True,
    }
