"""Build the entity host's container, a second native sidecar. Pure.

It is the last init container, so it starts after a database proxy or a migration of the user, and
stops before such a proxy and the sidecar. The application starts only after the host's startup
probe has passed, so that probe must not wait for the application. Like the sidecar, the host gets
SIGTERM only after the application has exited, and the application's preStop hook waits for the
drain.
"""

from typing import Any

from parti_common.formats.entity_calls import HOST_SECRET_VARIABLE
from parti_operator import names
from parti_operator.children.common import digest
from parti_operator.children.sidecar_container import (
    container_port,
    plain_variables,
    probes,
    restricted_security,
)
from parti_operator.spec import ClusterSpec

_POD_UID = "PARTI_POD_UID"


def secret_variables(cluster: ClusterSpec) -> list[dict[str, Any]]:
    """Return the variables with the secret by which the application knows its host.

    It is made of the random UIDs of the pod and the cluster, so it needs no Secret and no rights.
    Traces and metrics can show a pod's UID, which is therefore not enough.
    """
    of_cluster = digest([HOST_SECRET_VARIABLE, cluster.cluster_id])
    return [
        {"name": _POD_UID, "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}},
        {"name": HOST_SECRET_VARIABLE, "value": f"$({_POD_UID}).{of_cluster}"},
    ]


def host_container(cluster: ClusterSpec) -> dict[str, Any]:
    """Build the host's container, the only one that receives the database's URL."""
    entities, http = cluster.entities, cluster.http
    assert entities is not None, "only a cluster with entities has a host"
    assert http is not None, "the parser requires http with entities"
    variables = {
        names.ADDRESS_VARIABLE: names.APP_ADDRESS,
        "PARTI_HOST_APP_URL": f"http://127.0.0.1:{http.port}",
        "PARTI_HOST_HTTP_ADDRESS": f"0.0.0.0:{names.HOST_PORT}",
        **dict(entities.settings),
    }
    store = {"secretKeyRef": {"name": entities.secret, "key": entities.secret_key}}
    return {
        "name": names.HOST_CONTAINER,
        "image": cluster.sidecar.image,
        "imagePullPolicy": cluster.sidecar.image_pull_policy,
        "command": ["parti-host"],
        "restartPolicy": "Always",
        "env": [
            *plain_variables(variables.items()),
            *secret_variables(cluster),
            {"name": "PARTI_HOST_STORE", "valueFrom": store},
        ],
        "ports": [container_port(names.HOST_PORT_NAME, names.HOST_PORT)],
        **probes(names.HOST_PORT, startup_path="/healthz"),
        **({"volumeMounts": list(entities.mounts)} if entities.mounts else {}),
        "securityContext": restricted_security(),
        "resources": dict(entities.resources),
    }
