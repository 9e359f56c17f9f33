"""All externally visible names: labels, annotations, children, ports, paths, reasons. Pure.

They are a public interface for `kubectl` users, dashboards, alerts and running pods. Changing a
label, a child's name or a port breaks existing clusters.
"""

import zlib
from enum import StrEnum
from typing import Final

from parti_common.kube import clusters

GROUP: Final = clusters.GROUP
VERSION: Final = clusters.VERSION
API_VERSION: Final = clusters.API_VERSION
KIND: Final = clusters.KIND
PLURAL: Final = "particlusters"

FIELD_MANAGER: Final = "parti-operator"
# The key under which `kube.decoding` notes, in an object's metadata, the fields that it left out.
UNREAD: Final = "unreadFields"

NAME_LENGTH_MAX: Final = clusters.NAME_LENGTH_MAX

CLUSTER_LABEL: Final = clusters.CLUSTER_LABEL
# The label on a volume claim with the ID of the cluster whose data it holds. A claim may outlive
# its PartiCluster.
CLUSTER_ID_LABEL: Final = f"{GROUP}/cluster-id"
NAME_LABEL: Final = clusters.NAME_LABEL
INSTANCE_LABEL: Final = clusters.INSTANCE_LABEL
COMPONENT_LABEL: Final = clusters.COMPONENT_LABEL
MANAGED_BY_LABEL: Final = clusters.MANAGED_BY_LABEL
APPLICATION: Final = clusters.APPLICATION
OPERATOR: Final = clusters.OPERATOR

# Annotations that the operator writes.
SPEC_HASH_ANNOTATION: Final = f"{GROUP}/spec-hash"
CONFIG_HASH_ANNOTATION: Final = f"{GROUP}/config-hash"
# On the StatefulSet: hashes of the spec fields that affect pods, and of the whole pod template.
ASKED_HASH_ANNOTATION: Final = f"{GROUP}/asked-hash"
TEMPLATE_HASH_ANNOTATION: Final = f"{GROUP}/template-hash"
# The annotation with the sidecar image that the operator requested, before webhooks changed it.
SIDECAR_IMAGE_ANNOTATION: Final = f"{GROUP}/sidecar-image"
# The annotation that marks a StatefulSet while an operator upgrade may replace its pods.
ROLLOUT_SLOT_ANNOTATION: Final = f"{GROUP}/turn"
# On an outdated PodDisruptionBudget: the StatefulSet's generation for which to evaluate it again.
REFRESH_ANNOTATION: Final = f"{GROUP}/refresh"
# On the TLS mode ConfigMap: a copy of the mode that the operator wrote.
TLS_MODE_ANNOTATION: Final = f"{GROUP}/tls-mode"
# On claims and Secrets: the `spec.commonMetadata` that they were given, as JSON.
COMMON_METADATA_ANNOTATION: Final = f"{GROUP}/common-metadata"
# Set by users on the operator's CA Secret to request a new CA.
RENEW_CA_ANNOTATION: Final = f"{GROUP}/renew-ca"
# Set by users on a PartiCluster.
CANARY_LABEL: Final = f"{GROUP}/canary"
SKIP_DRAIN_CHECK_ANNOTATION: Final = f"{GROUP}/skip-drain-check"
FORCE_NEW_QUORUM_ANNOTATION: Final = f"{GROUP}/force-new-quorum"
FORCE_SPLIT_ANNOTATION: Final = f"{GROUP}/force-split"
# Users set the annotation on a pod to request a sender; the webhook then adds the label.
SEND_TO_ANNOTATION: Final = clusters.SEND_TO_ANNOTATION
# On a PartiCluster's pod template: the service mesh whose proxy the sidecar's ports bypass.
MESH_ANNOTATION: Final = clusters.MESH_ANNOTATION
MESHES: Final = ("istio", "linkerd")
SENDER_LABEL: Final = f"{GROUP}/sender-of"
# The label on the Jobs and pods that save a cluster's backups.
BACKUP_LABEL: Final = f"{GROUP}/backup-of"
# The label on a pod that mounts a backup to restore; its value is a hash of the location.
RESTORE_LABEL: Final = f"{GROUP}/restore"

SIDECAR_CONTAINER: Final = clusters.SIDECAR_CONTAINER
HOST_CONTAINER: Final = "parti-host"

APP_PORT: Final = clusters.APP_PORT
PEER_PORT: Final = clusters.PEER_PORT
ADMIN_PORT: Final = clusters.ADMIN_PORT
HTTP_PORT: Final = clusters.HTTP_PORT
SIDECAR_PORTS: Final = clusters.SIDECAR_PORTS
PEER_PORT_NAME: Final = "parti-peer"
ADMIN_PORT_NAME: Final = "parti-admin"
HTTP_PORT_NAME: Final = "parti-http"
SIDECAR_PORT_NAMES: Final = (PEER_PORT_NAME, ADMIN_PORT_NAME, HTTP_PORT_NAME)
# These ports are reserved only with `spec.gateway` or `spec.entities`: applications may use them.
GATEWAY_LINK_PORT: Final = clusters.GATEWAY_LINK_PORT
GATEWAY_PORT: Final = clusters.GATEWAY_PORT
HOST_PORT: Final = clusters.HOST_PORT
GATEWAY_LINK_PORT_NAME: Final = "parti-link"
GATEWAY_PORT_NAME: Final = "parti-gateway"
HOST_PORT_NAME: Final = "parti-host"
GATEWAY_SERVICE_PORT: Final = clusters.GATEWAY_SERVICE_PORT

VOLUME_PREFIX: Final = clusters.VOLUME_PREFIX
DATA_VOLUME: Final = f"{VOLUME_PREFIX}data"
CONFIG_VOLUME: Final = f"{VOLUME_PREFIX}config"
TLS_VOLUME: Final = f"{VOLUME_PREFIX}tls"
DATA_MOUNT: Final = "/var/lib/parti"
# The sidecar stores its data in a subdirectory, because a new volume's root contains lost+found.
DATA_DIRECTORY: Final = f"{DATA_MOUNT}/member"
CONFIG_MOUNT: Final = "/etc/parti"
CONFIG_FILE: Final = "sidecar.yaml"
TLS_MOUNT: Final = "/etc/parti-tls"
TLS_VARIABLE: Final = "PARTI_TLS_DIR"
BACKUP_VOLUME: Final = f"{VOLUME_PREFIX}backups"
BACKUP_MOUNT: Final = "/backups"
RESTORE_VARIABLE: Final = "PARTI_RESTORE"
RESTORE_CHECK_VARIABLE: Final = "PARTI_RESTORE_CHECK"
RESTORE_OPTIONAL_VARIABLE: Final = "PARTI_RESTORE_OPTIONAL"
UPLOADED_BACKUP: Final = "uploaded.backup"  # the file that `kubectl parti restore` writes

ADDRESS_VARIABLE: Final = "PARTI_ADDRESS"  # read by the SDK
POD_NAME_VARIABLE: Final = "PARTI_POD_NAME"
APP_ADDRESS: Final = f"127.0.0.1:{APP_PORT}"
URL_VARIABLE: Final = "PARTI_URL"  # base URL for sending over HTTP
HTTP_URL: Final = f"http://127.0.0.1:{HTTP_PORT}"
GATEWAY_URL_VARIABLE: Final = "PARTI_GATEWAY_URL"
GATEWAY_URL: Final = f"http://127.0.0.1:{GATEWAY_PORT}"
GATEWAY_ROUTES_VARIABLE: Final = "PARTI_GATEWAY_ROUTES"
PORT_VARIABLE: Final = "PORT"  # the port on which an HTTP worker should listen
WAIT_FOR_DRAIN_PATH: Final = "/wait-for-drain"
SERVICE_PAUSE_PATH: Final = f"{WAIT_FOR_DRAIN_PATH}?pause=true"
DRAIN_SOURCE_VARIABLE: Final = "PARTI_DRAIN_SOURCE"
DRAIN_TOKEN_VARIABLE: Final = "PARTI_DRAIN_TOKEN"  # noqa: S105 - the name of a variable
READINESS_PATH_VARIABLE: Final = "PARTI_READINESS_PATH"
DATABASE_VOLUME: Final = f"{VOLUME_PREFIX}database"
DATABASE_MOUNT: Final = "/etc/parti-database"
DEFAULT_CONTAINER_ANNOTATION: Final = "kubectl.kubernetes.io/default-container"


class ConditionType(StrEnum):
    """The condition types in the status of a PartiCluster."""

    READY = "Ready"
    PROGRESSING = "Progressing"
    DEGRADED = "Degraded"
    QUORUM_HEALTHY = "QuorumHealthy"
    REBALANCING = "Rebalancing"
    PAUSED = "Paused"
    UP_TO_DATE = "UpToDate"
    ENCRYPTED = "Encrypted"
    RECONCILING = "Reconciling"
    STALLED = "Stalled"


class EventReason(StrEnum):
    """The reasons of the operator's Events: a closed list, so that alerts can rely on it."""

    INVALID_SPEC = "InvalidSpec"
    SPEC_WARNING = "SpecWarning"
    NAME_CONFLICT = "NameConflict"
    CHILD_CREATED = "ChildCreated"
    CHILD_REPAIRED = "ChildRepaired"
    ACTION_FAILED = "ActionFailed"
    ANOTHER_OPERATOR = "AnotherOperator"
    CRD_OUTDATED = "CrdOutdated"
    PAUSED = "Paused"
    RESUMED = "Resumed"
    BOOTSTRAPPED = "Bootstrapped"
    BOOTSTRAP_REFUSED = "BootstrapRefused"
    POLICY_CHANGED = "PolicyChanged"
    VOTERS_LOWERED = "VotersLowered"
    STORAGE_GROWN = "StorageGrown"
    SCALING_UP = "ScalingUp"
    SCALING_DOWN = "ScalingDown"
    SCALING_CANCELLED = "ScalingCancelled"
    SCALED = "Scaled"
    DRAIN_STALLED = "DrainStalled"
    DRAIN_CHECK_SKIPPED = "DrainCheckSkipped"
    LEADER_TRANSFERRED = "LeaderTransferred"
    MEMBER_REMOVED = "MemberRemoved"
    ROLL_STARTED = "RollStarted"
    POD_FAILING = "PodFailing"
    WORKER_LOST = "WorkerLost"
    WORKER_MISSING = "WorkerMissing"
    POD_REPLACED = "PodReplaced"
    ROLL_WAITING = "RollWaiting"
    ROLL_COMPLETED = "RollCompleted"
    SPREADING_VOTERS = "SpreadingVoters"
    SPLIT_COMPLETED = "SplitCompleted"
    MEMBER_LOST = "MemberLost"
    MEMBER_REPLACED = "MemberReplaced"
    LEADER_UNREACHABLE = "LeaderUnreachable"
    QUORUM_LOST = "QuorumLost"
    QUORUM_RESTORED = "QuorumRestored"
    QUORUM_FORCED = "QuorumForced"


def stateful_set(cluster: str) -> str:
    """Return the StatefulSet's name, which is also the prefix of its pods' names."""
    return cluster


def pod(cluster: str, ordinal: int) -> str:
    return f"{stateful_set(cluster)}-{ordinal}"


def ordinal(pod_name: str) -> int:
    """Return the ordinal at the end of a pod's name, or -1 if there is none."""
    _, dash, digits = pod_name.rpartition("-")
    return int(digits) if dash and digits.isascii() and digits.isdigit() else -1


def data_claim(cluster: str, ordinal: int) -> str:
    """Return the name of the data claim that the StatefulSet creates for a pod."""
    return f"{DATA_VOLUME}-{pod(cluster, ordinal)}"


def headless_service(cluster: str) -> str:
    return f"{cluster}-peers"


def client_service(cluster: str) -> str:
    return cluster


def disruption_budget(cluster: str) -> str:
    return cluster


def config_map(cluster: str, config_hash: str = "") -> str:
    """Return the name of the settings ConfigMap with this hash, or of the cluster's first one."""
    return f"{cluster}-sidecar-{config_hash}" if config_hash else f"{cluster}-sidecar"


def tls_secret(cluster: str) -> str:
    """Return the name of the Secret with the members' certificate."""
    return f"{cluster}-parti-tls"


def former_tls_secret(cluster: str) -> str:
    """Return the name of `tls_secret` in clusters from before 0.7, which Ingresses often use."""
    return f"{cluster}-tls"


def admin_secret(cluster: str) -> str:
    """Return the name of the Secret with the administrators' client certificate."""
    return f"{cluster}-admin"


def tls_mode(cluster: str) -> str:
    """Return the name of the ConfigMap that holds the members' TLS mode."""
    return f"{cluster}-tls-mode"


def network_policy(cluster: str) -> str:
    return cluster


def pod_monitor(cluster: str) -> str:
    return cluster


def backup_job(cluster: str) -> str:
    """Return the name of the backup CronJob, shortened with a hash to Kubernetes' 52 characters."""
    name = f"{cluster}-parti-backup"
    if len(name) <= NAME_LENGTH_MAX:
        return name
    return f"{cluster[:30]}-{zlib.crc32(cluster.encode()):08x}-parti-backup"


def peers_host(cluster: str, namespace: str) -> str:
    """Return the headless Service's DNS name, under which each pod has its own name."""
    return f"{headless_service(cluster)}.{namespace}.svc"


def pod_host(cluster: str, namespace: str, ordinal: int) -> str:
    return f"{pod(cluster, ordinal)}.{peers_host(cluster, namespace)}"


def selector_labels(cluster: str) -> dict[str, str]:
    """Return the labels that select a cluster's pods. A StatefulSet's selector is immutable."""
    return {CLUSTER_LABEL: cluster}


def selector(cluster: str) -> str:
    """Return the pod selector as a string, for list calls and the scale subresource."""
    return f"{CLUSTER_LABEL}={cluster}"
