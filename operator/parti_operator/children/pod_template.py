"""Build the pod template: the user's template plus the sidecar and a few defaults. Pure.

The user's fields are kept. The operator adds what the sidecar needs, raises the termination grace
period and fills in omitted fields. `parse` has already rejected conflicts.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.children.additions import with_additions
from parti_operator.children.anti_affinity import with_anti_affinity
from parti_operator.children.backups import add_restore
from parti_operator.children.common import labels
from parti_operator.children.config_map import config_hash, grace_period_s
from parti_operator.children.host_container import host_container, secret_variables
from parti_operator.children.meshes import member_annotations
from parti_operator.children.sidecar_container import (
    plain_variables,
    pod_name_variable,
    pod_security,
    sidecar_container,
)
from parti_operator.children.stop_hooks import (
    add_service_pause,
    default_hook,
    let_hooks_begin_drain,
    replace_servers_sleep,
    with_drain_source,
)
from parti_operator.children.tls_files import tls_volume, with_plaintext, with_tls
from parti_operator.spec import ClusterSpec, TopologySpread

_SPREAD_KEYS = ("topology.kubernetes.io/zone", "kubernetes.io/hostname")


def pod_template(
    cluster: ClusterSpec, config_map: str = "", tls_secret: str = ""
) -> dict[str, Any]:
    """Return the template of all pods, which does not depend on the replica count.

    `config_map` names the settings to mount (default: the first ConfigMap). `tls_secret` names the
    members' certificate, or is "" without TLS.
    """
    template: dict[str, Any] = _without_nulls(cluster.template)
    template["metadata"] = _metadata(cluster, template.get("metadata", {}))
    pod = template["spec"]
    replace_servers_sleep(cluster, pod)
    # Add the Service's preStop hook first, because it also does the work of an HTTP worker's hook.
    add_service_pause(cluster, pod)
    for container in pod["containers"]:
        _connect(cluster, container)
    sidecar = sidecar_container(cluster)
    let_hooks_begin_drain(cluster, pod, sidecar)
    own_volumes = _volumes(cluster, config_map)
    if tls_secret:
        sidecar = with_tls(sidecar)
        own_volumes.append(tls_volume(cluster, tls_secret))
    else:
        sidecar = with_plaintext(sidecar)
    hosts = [] if cluster.entities is None else [host_container(cluster)]
    pod["initContainers"] = [sidecar, *pod.get("initContainers", []), *hosts]
    pod["volumes"] = [*pod.get("volumes", []), *own_volumes]
    pod["securityContext"] = {**pod_security(), **pod.get("securityContext", {})}
    pod["terminationGracePeriodSeconds"] = max(
        grace_period_s(cluster), pod.get("terminationGracePeriodSeconds", 0)
    )
    _fill_in(cluster, pod)
    if cluster.restore is not None:
        add_restore(template, cluster.restore)
    return with_anti_affinity(cluster, with_drain_source(with_additions(cluster, template)))


def _without_nulls(value: Any) -> Any:
    """Return a deep copy without null fields, which the API server treats as absent."""
    if isinstance(value, Mapping):
        return {name: _without_nulls(field) for name, field in value.items() if field is not None}
    if isinstance(value, list):
        return [_without_nulls(item) for item in value]
    return value


def _metadata(cluster: ClusterSpec, given: Mapping[str, Any]) -> dict[str, Any]:
    return {
        **given,
        # The user's labels override the standard ones, except for the selector label.
        "labels": {
            **labels(cluster.ref, "member"),
            **given.get("labels", {}),
            **names.selector_labels(cluster.ref.name),
        },
        "annotations": {
            **given.get("annotations", {}),
            **member_annotations(cluster),
            names.CONFIG_HASH_ANNOTATION: config_hash(cluster),
        },
    }


def _connect(cluster: ClusterSpec, container: dict[str, Any]) -> None:
    """Add the sidecar's address variables to an application container.

    An HTTP server also gets a preStop hook. It exits on SIGTERM, and the hook delays that signal
    until the partitions are handed over. With a gateway the hook also waits until the Service has
    dropped the pod, because the sidecar stops when the server has exited.
    """
    server = cluster.server
    more = {} if server is None else url_variables(cluster)
    if server is not None and container["name"] == server.container:
        more[names.PORT_VARIABLE] = str(server.port)
        path = names.WAIT_FOR_DRAIN_PATH if cluster.gateway is None else names.SERVICE_PAUSE_PATH
        container.setdefault("lifecycle", {}).setdefault("preStop", default_hook(path))
        if cluster.entities is not None:  # they replace the user's, which the host would not know
            own = secret_variables(cluster)
            taken = {variable["name"] for variable in own}
            given = [each for each in container.get("env", []) if each["name"] not in taken]
            container["env"] = [*own, *given]
    container["env"] = application_variables(container.get("env", []), more)


def url_variables(cluster: ClusterSpec) -> dict[str, str]:
    """Return the variables with the URLs at which an application reaches its sidecar."""
    gateway = {} if cluster.gateway is None else {names.GATEWAY_URL_VARIABLE: names.GATEWAY_URL}
    return {names.URL_VARIABLE: names.HTTP_URL, **gateway}


def application_variables(
    given: list[dict[str, Any]], more: Mapping[str, str]
) -> list[dict[str, Any]]:
    """Prepend the SDK's variables, unless the user set them, so that `given` can refer to them."""
    named = {variable.get("name") for variable in given}
    own = [
        {"name": names.ADDRESS_VARIABLE, "value": names.APP_ADDRESS},
        pod_name_variable(names.POD_NAME_VARIABLE),
        *plain_variables(more.items()),
    ]
    return [*(variable for variable in own if variable["name"] not in named), *given]


def _volumes(cluster: ClusterSpec, config_map: str) -> list[dict[str, Any]]:
    config = {
        "name": names.CONFIG_VOLUME,
        "configMap": {"name": config_map or names.config_map(cluster.ref.name)},
    }
    if not cluster.storage.ephemeral:
        return [config]  # the StatefulSet adds the data volume from its claim template
    return [config, {"name": names.DATA_VOLUME, "emptyDir": {}}]


def _fill_in(cluster: ClusterSpec, pod: dict[str, Any]) -> None:
    """Set defaults for the pod fields that the user omitted."""
    pod.setdefault("automountServiceAccountToken", False)
    if pod.get("hostNetwork") and not pod.get("dnsPolicy"):
        pod["dnsPolicy"] = "ClusterFirstWithHostNet"  # members find each other through cluster DNS
    if cluster.topology_spread is TopologySpread.DISABLED:
        return
    if not pod.get("topologySpreadConstraints"):
        pod["topologySpreadConstraints"] = [_spread(cluster, key) for key in _SPREAD_KEYS]


def _spread(cluster: ClusterSpec, key: str) -> dict[str, Any]:
    return {
        "maxSkew": 1,
        "topologyKey": key,
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": names.selector_labels(cluster.ref.name)},
    }
