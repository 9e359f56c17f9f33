"""The operator's interface to the Kubernetes API: kinds, errors and the `KubeApi` protocol.

Objects are plain dicts. `client` implements the protocol, and tests use an in-memory fake. All
writes follow these rules:

- Children are written by server-side apply, never by read-modify-write.
- A status is written by merge patch. Server-side apply rejects fields that the CRD lacks, and an
  operator that is newer than its CRD must still be able to record its state.
- A delete has a UID precondition, so a newer object of the same name survives.
- A call returns its result or raises `KubeError`. With `status` 0 or 5xx, the outcome of a write is
  unknown until the next observation.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, Protocol

from parti_operator.names import API_VERSION, CLUSTER_LABEL, KIND, PLURAL

Object = dict[str, Any]
# Asked before each repeat of a late write. If it returns False, all attempts are cancelled.
MayRepeat = Callable[[], Awaitable[bool]]


@dataclass(frozen=True, slots=True)
class Kind:
    """A Kubernetes resource kind, with the names needed to build its URL."""

    api_version: str
    name: str
    plural: str
    namespaced: bool = True

    @property
    def group(self) -> str:
        return self.api_version.rpartition("/")[0]

    @property
    def version(self) -> str:
        return self.api_version.rpartition("/")[2]


PARTI_CLUSTER: Final = Kind(API_VERSION, KIND, PLURAL)
STATEFUL_SET: Final = Kind("apps/v1", "StatefulSet", "statefulsets")
POD: Final = Kind("v1", "Pod", "pods")
SERVICE: Final = Kind("v1", "Service", "services")
CONFIG_MAP: Final = Kind("v1", "ConfigMap", "configmaps")
SECRET: Final = Kind("v1", "Secret", "secrets")
CLAIM: Final = Kind("v1", "PersistentVolumeClaim", "persistentvolumeclaims")
EVENT: Final = Kind("v1", "Event", "events")
NODE: Final = Kind("v1", "Node", "nodes", namespaced=False)
VOLUME: Final = Kind("v1", "PersistentVolume", "persistentvolumes", namespaced=False)
DISRUPTION_BUDGET: Final = Kind("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets")
NETWORK_POLICY: Final = Kind("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies")
POD_MONITOR: Final = Kind("monitoring.coreos.com/v1", "PodMonitor", "podmonitors")
CRON_JOB: Final = Kind("batch/v1", "CronJob", "cronjobs")
# The operator also runs if these are not installed, or if its role does not cover them.
OPTIONAL_KINDS: Final = (POD_MONITOR, CRON_JOB)
LEASE: Final = Kind("coordination.k8s.io/v1", "Lease", "leases")
WEBHOOKS: Final = Kind(
    "admissionregistration.k8s.io/v1",
    "MutatingWebhookConfiguration",
    "mutatingwebhookconfigurations",
    namespaced=False,
)

KINDS: Final = {
    kind.name: kind
    for kind in (
        PARTI_CLUSTER,
        STATEFUL_SET,
        POD,
        SERVICE,
        CONFIG_MAP,
        SECRET,
        CLAIM,
        EVENT,
        NODE,
        VOLUME,
        DISRUPTION_BUDGET,
        NETWORK_POLICY,
        POD_MONITOR,
        CRON_JOB,
        LEASE,
        WEBHOOKS,
    )
}


def watched_labels(kind: Kind) -> str:
    """Return the label selector of the objects that the cache holds of this kind."""
    return "" if kind in (PARTI_CLUSTER, NODE) else CLUSTER_LABEL


class KubeError(Exception):
    """An API request failed. `status` is the HTTP status, or 0 if there was no response.

    `about_object` is False if the status says nothing about the object: an admission webhook may
    choose any status, and a proxy or a starting API server answers 404 for a whole path.
    """

    def __init__(
        self,
        status: int,
        reason: str,
        message: str,
        retry_after_ms: int = 0,
        *,
        about_object: bool = True,
    ) -> None:
        super().__init__(f"{reason or 'no reason'} ({status}): {message}")
        self.status = status
        self.reason = reason
        self.message = message
        self.retry_after_ms = retry_after_ms
        self.waited_ms = 0  # the deadline of a request that has timed out
        self.request = ""  # its verb and plural, which the client adds
        self._about_object = about_object

    def __str__(self) -> str:
        return super().__str__() + (f" ({self.request})" if self.request else "")

    @property
    def is_missing(self) -> bool:
        """Whether the object or its namespace does not exist."""
        return self.status == 404 and self._about_object

    @property
    def is_unknown_kind(self) -> bool:
        """Whether the kind may not be installed. Only `OPTIONAL_KINDS` allow that conclusion."""
        return self.status == 404

    @property
    def is_conflict(self) -> bool:
        """Whether the version, UID or field manager conflicts, or the object already exists."""
        return self.status == 409 and self._about_object

    @property
    def is_no_answer(self) -> bool:
        """Whether there was no response, or a 5xx error from a proxy or the server's backend."""
        return self.status == 0 or self.status >= 500

    @property
    def is_refusal(self) -> bool:
        """Whether the request itself is invalid or forbidden. Any other failure may be brief."""
        return not self.is_no_answer and self.status not in (404, 408, 409, 410, 429)


def timed_out(waited_ms: int, detail: str = "") -> KubeError:
    """Return the error for a request that has got no answer in time."""
    error = KubeError(0, "Timeout", f"no answer within {waited_ms} ms{detail}")
    error.waited_ms = waited_ms
    return error


class KubeApi(Protocol):
    """The Kubernetes API calls that the operator makes. Each has its own deadline."""

    async def get(self, kind: Kind, namespace: str, name: str) -> Object: ...

    async def list(
        self, kind: Kind, namespace: str | None, labels: str = "", fields: str = ""
    ) -> list[Object]:
        """List a kind in one namespace, or in all if None. Selectors use `kubectl` syntax.

        Nodes may have only the fields that `part_of_node` keeps.
        """
        ...

    async def apply(self, object_: Object, *, force: bool = True) -> Object:
        """Server-side apply; `metadata.uid` and `resourceVersion` are preconditions if given."""
        ...

    async def merge(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        patch: Mapping[str, Any],
        *,
        subresource: str = "",
    ) -> Object:
        """Apply a JSON merge patch; `metadata.resourceVersion` is a precondition if given."""
        ...

    async def create(self, object_: Object) -> Object: ...

    async def replace(self, object_: Object) -> Object:
        """Replace the whole object; its `resourceVersion` is a precondition."""
        ...

    async def delete(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        *,
        uid: str,
        grace_seconds: int | None = None,
        may_repeat: MayRepeat | None = None,
    ) -> None:
        """Delete the object with this UID. Do nothing if it is missing or has another UID."""
        ...

    async def evict(
        self, namespace: str, pod: str, *, uid: str, may_repeat: MayRepeat | None = None
    ) -> None:
        """Evict the pod with this UID. Fails with 429 while the disruption budget forbids it."""
        ...
