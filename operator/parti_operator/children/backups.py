"""Build the CronJob that saves backups, and the additions to a pod that restores one. Pure.

The job's pods lack the cluster label, which would put them behind the Services and into the
disruption budget. Each cluster saves into its own directory, so clusters can share a volume.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.children.common import child, digest
from parti_operator.children.meshes import mesh_of
from parti_operator.children.sidecar_container import (
    plain_variables,
    pod_security,
    restricted_security,
)
from parti_operator.spec import ClusterSpec
from parti_operator.spec.values import Backup, Restore

CRON_JOB_KIND = "CronJob"
# Runs never overlap, so a pod that cannot start (a missing claim) must not block the next for ever.
_DEADLINE_S = 1_800
_RETRIES = 4  # with Kubernetes' back-off, this outlasts an election or the restart of a member
# Template fields that the job may need to pull the sidecar's image, to be admitted, to find a node
# or to resolve the name of an object store.
_INHERITED = (
    *("imagePullSecrets", "serviceAccountName", "priorityClassName", "runtimeClassName"),
    *("nodeSelector", "tolerations", "hostAliases", "dnsConfig"),
)
# Azure gives a service account's workload identity only to pods with this label.
_INHERITED_LABELS = ("azure.workload.identity/use",)
# Annotations that keep service mesh proxies out of the backup job's pods. The admin port bypasses
# the mesh anyway, and a proxy could keep the job running.
_NO_PROXY = {
    "istio": {"sidecar.istio.io/inject": "false"},
    "linkerd": {"linkerd.io/inject": "disabled"},
}


def backup_job(cluster: ClusterSpec, backup: Backup, tls_secret: str) -> dict[str, Any]:
    """Build the CronJob. `tls_secret` names its client certificate, or is "" for plaintext."""
    given = (cluster.template.get("metadata") or {}).get("labels") or {}
    inherited = {name: given[name] for name in _INHERITED_LABELS if name in given}
    labels = {**inherited, **backup.labels, names.BACKUP_LABEL: cluster.ref.name}
    annotations = {**_NO_PROXY.get(mesh_of(cluster.template), {}), **backup.annotations}
    metadata = {"labels": labels, **({"annotations": annotations} if annotations else {})}
    job = {
        "activeDeadlineSeconds": _DEADLINE_S,
        "backoffLimit": _RETRIES,
        "template": {"metadata": metadata, "spec": _pod(cluster, backup, tls_secret)},
    }
    common = cluster.common_metadata
    of_job: dict[str, Any] = {"labels": {**common.labels, **labels}}
    if common.annotations:
        of_job["annotations"] = dict(common.annotations)
    return child(
        cluster,
        kind=("batch/v1", CRON_JOB_KIND),
        name=names.backup_job(cluster.ref.name),
        component="backup",
        body={
            "spec": {
                "schedule": backup.schedule,
                "timeZone": "Etc/UTC",
                "concurrencyPolicy": "Forbid",
                "successfulJobsHistoryLimit": 1,
                "jobTemplate": {"metadata": of_job, "spec": job},
            }
        },
    )


def _pod(cluster: ClusterSpec, backup: Backup, tls_secret: str) -> dict[str, Any]:
    given, container = cluster.template["spec"], _container(cluster, backup)
    claim = {"name": names.BACKUP_VOLUME, "persistentVolumeClaim": {"claimName": backup.claim}}
    volumes: list[dict[str, Any]] = [claim] if backup.claim else []
    mounted = {mount["name"] for mount in backup.mounts}
    volumes += [volume for volume in given.get("volumes") or () if volume.get("name") in mounted]
    if tls_secret:
        volumes.append({"name": names.TLS_VOLUME, "secret": {"secretName": tls_secret}})
        mount = {"name": names.TLS_VOLUME, "mountPath": names.TLS_MOUNT, "readOnly": True}
        container["volumeMounts"].append(mount)
        container["command"] += ["--tls-dir", names.TLS_MOUNT]
    inherited = (given.get("securityContext") or {}).items()
    security = {key: value for key, value in inherited if value is not None}
    return {
        **{field: given[field] for field in _INHERITED if given.get(field)},
        **_affinity(given, backup),
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "securityContext": {**pod_security(), **security},
        "containers": [container],
        "volumes": volumes,
    }


def _affinity(members: Mapping[str, Any], backup: Backup) -> dict[str, Any]:
    """Return the job's affinity field. Rules about other pods are meant for the members only."""
    nodes = (members.get("affinity") or {}).get("nodeAffinity")
    inherited = {"nodeAffinity": nodes} if nodes else {}
    affinity = inherited if backup.affinity is None else backup.affinity
    return {"affinity": affinity} if affinity else {}


def _container(cluster: ClusterSpec, backup: Backup) -> dict[str, Any]:
    """Build the job's container. It dials the headless Service, which lists unready pods too."""
    ref = cluster.ref
    address = f"{names.peers_host(ref.name, ref.namespace)}:{names.ADMIN_PORT}"
    options = ["--keep", str(backup.keep), "--addr", address]
    mount = {"name": names.BACKUP_VOLUME, "mountPath": names.BACKUP_MOUNT, "subPath": ref.name}
    return {
        "name": "backup",
        "image": cluster.sidecar.image,
        "imagePullPolicy": cluster.sidecar.image_pull_policy,
        "command": ["parti", "backup", "save", backup.url or names.BACKUP_MOUNT, *options],
        **_credentials(backup.secret),
        "volumeMounts": [*([mount] if backup.claim else []), *backup.mounts],
        "securityContext": restricted_security(),
        "resources": dict(backup.resources),
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }


def _credentials(secret: str) -> dict[str, Any]:
    """Return the container fields that turn a Secret's keys into variables."""
    return {"envFrom": [{"secretRef": {"name": secret}}]} if secret else {}


def restore_mark(restore: Restore | None) -> str:
    """Return the value of the restore label on a pod that mounts this backup; "" for none."""
    return "" if restore is None else digest(restore.hashed)


def _backup_volume(pod: dict[str, Any], claim: str) -> str:
    """Return the volume with the claim, or for an upload, and add it if the pod lacks it.

    The kubelet may never start a pod that has one claim in two volumes.
    """
    for volume in pod["volumes"]:
        if volume.get("persistentVolumeClaim", {}).get("claimName") == claim:
            return str(volume["name"])
    of_claim = {"persistentVolumeClaim": {"claimName": claim, "readOnly": True}}
    pod["volumes"].append(
        {"name": names.BACKUP_VOLUME, **(of_claim if claim else {"emptyDir": {}})}
    )
    return names.BACKUP_VOLUME


def add_restore(template: dict[str, Any], restore: Restore) -> None:
    """Point the sidecar of a pod template to the backup, with its volume or its credentials."""
    pod = template["spec"]
    sidecar = next(one for one in pod["initContainers"] if one["name"] == names.SIDECAR_CONTAINER)
    # A sidecar that does not know the check ignores its variable, and so restores nothing unasked.
    variable = names.RESTORE_CHECK_VARIABLE if restore.only_checks else names.RESTORE_VARIABLE
    taken = {mount["mountPath"] for mount in sidecar["volumeMounts"]}
    sidecar["volumeMounts"] += [one for one in restore.mounts if one["mountPath"] not in taken]
    if restore.url:
        sidecar.update(_credentials(restore.secret))
        # The kubelet expands `$(NAME)` in the backup job's URL from the Secret alone. As the first
        # variable, this URL is expanded in the same way.
        sidecar["env"].insert(0, {"name": variable, "value": restore.url})
    else:
        mount = {"name": _backup_volume(pod, restore.claim), "mountPath": names.BACKUP_MOUNT}
        sidecar["volumeMounts"].append({**mount, "readOnly": True} if restore.claim else mount)
        path = f"{names.BACKUP_MOUNT}/{restore.path}"
        sidecar["env"] += plain_variables([(variable, path)])
    if restore.optional:
        sidecar["env"] += plain_variables([(names.RESTORE_OPTIONAL_VARIABLE, "true")])
    template["metadata"]["labels"][names.RESTORE_LABEL] = restore_mark(restore)
