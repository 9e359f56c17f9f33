"""The parsed form of a PartiCluster: its identity and every field of its spec. Pure.

Durations are whole milliseconds. A `ClusterSpec` from `parse` is always valid. The pod template is
kept as the user wrote it; `children.pod_template` merges in the operator's additions.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, NamedTuple

from parti_common.formats.gateway_routes import Route
from parti_common.timeouts import PATIENCE_MS, DerivedTimeouts, derive_timeouts
from parti_operator.spec.start_time import start_ms

VOTERS_ALLOWED = (1, 3, 5, 7)
CAPACITY_DEFAULT = 100
VOTER_REPLACE_AFTER_MS = 30_000


class Mode(StrEnum):
    """What a member does when its lease expires: stop serving, or continue for a bounded time."""

    STRICT = "Strict"
    AVAILABLE = "Available"


class Strategy(StrEnum):
    """The algorithm by which the leader assigns partitions to members."""

    BALANCED = "balanced"
    CONSISTENT_HASH = "consistent-hash"
    WEIGHTED_CONSISTENT_HASH = "weighted-consistent-hash"
    ROUND_ROBIN = "round-robin"
    ORDINAL = "ordinal"


class LoadBy(StrEnum):
    """What counts as the load of a partition."""

    MESSAGES = "messages"
    TIME = "time"
    CHARGES = "charges"


class RebalanceMode(StrEnum):
    """Whether the leader moves partitions automatically to improve the balance."""

    AUTO = "Auto"
    MANUAL = "Manual"


class Retention(StrEnum):
    """Whether a claim that is no longer needed is kept or deleted."""

    RETAIN = "Retain"
    DELETE = "Delete"


class TopologySpread(StrEnum):
    """Whether the operator asks the scheduler to spread pods over zones and nodes."""

    DEFAULT = "default"
    DISABLED = "disabled"


class HttpOrder(StrEnum):
    """Which requests to an HTTP worker are delivered one after another."""

    PARTITION = "partition"
    KEY = "key"
    NONE = "none"


class ServiceType(StrEnum):
    """The type of the application's Service."""

    CLUSTER_IP = "ClusterIP"
    NODE_PORT = "NodePort"
    LOAD_BALANCER = "LoadBalancer"


@dataclass(frozen=True, slots=True)
class ClusterRef:
    """The identity of a PartiCluster; the UID distinguishes it from earlier ones of that name."""

    namespace: str
    name: str
    uid: str


@dataclass(frozen=True, slots=True)
class CommonMetadata:
    """The labels and annotations of all objects of a cluster, except for its pods."""

    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class OrdinalWeight:
    """The placement weight of the ordinals `first` to `last`, inclusive."""

    first: int
    last: int
    weight: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Placement:
    """The settings for the leader's placement of partitions."""

    strategy: Strategy
    load_aware: bool
    weights: tuple[OrdinalWeight, ...]
    weight_label: str  # the pod or node label that holds the weight; "" if unused
    coalesce_quiet_ms: int
    coalesce_max_ms: int
    cooldown_ms: int
    load_by: LoadBy | None = None  # None if the spec does not set it

    def weight_of(self, ordinal: int) -> int:
        """Return the configured weight of the member with this ordinal, or the default."""
        for row in self.weights:
            if row.first <= ordinal <= row.last:
                return row.weight
        return CAPACITY_DEFAULT


@dataclass(frozen=True, slots=True, kw_only=True)
class Rebalance:
    """The rebalancing mode and the limit on concurrent moves."""

    mode: RebalanceMode
    moves_in_flight_max: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeouts:
    """The timeouts for drains, handovers, worker reconnects and failed members."""

    drain_ms: int
    handover_ms: int
    worker_grace_ms: int
    failure_ms: int  # a member that is silent for this long may be replaced
    patience_ms: int | None = None  # None if the spec does not set it
    has_former_grace: bool = False  # it is spelled as the default that 0.15 stored in each spec

    @property
    def effective_patience_ms(self) -> int:
        return PATIENCE_MS if self.patience_ms is None else self.patience_ms


@dataclass(frozen=True, slots=True, kw_only=True)
class Sidecar:
    """The settings of the sidecar's container."""

    image: str
    names_image: bool  # the spec sets the image; otherwise it is the operator's default
    image_pull_policy: str
    resources: Mapping[str, Any]
    env: tuple[Mapping[str, Any], ...]
    log_level: str
    mounts: tuple[Mapping[str, Any], ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Tls:
    """The settings for TLS between members."""

    enabled: bool | None = None  # None: the operator decides
    secret: str = ""  # a user-supplied Secret; "": the operator issues the certificate

    @property
    def is_asked_for(self) -> bool:
        """Whether the spec sets any TLS field explicitly."""
        return self.enabled is not None or bool(self.secret)


@dataclass(frozen=True, slots=True, kw_only=True)
class Http:
    """The application's HTTP server, which the sidecar or the entity host calls."""

    port: int
    container: str  # the container that listens on the port


@dataclass(frozen=True, slots=True, kw_only=True)
class Gateway:
    """The gateway that routes outside requests to the server beside their key's owner."""

    server: Http
    routes: tuple[Route, ...]
    closing_ms: int  # the time to finish responses plus the time to save
    settings: tuple[tuple[str, str], ...]  # variables of a member's sidecar
    speaks_grpc: bool = False
    forgets: bool = False  # the server is told to drop stale state, or is said to keep none
    allows_key_change: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Entities:
    """The settings of the entity host."""

    secret: str  # the Secret with the database's URL
    secret_key: str
    settings: tuple[tuple[str, str], ...]  # variables of the host
    resources: Mapping[str, Any]
    mounts: tuple[Mapping[str, Any], ...] = ()


class DeclaredItem(NamedTuple):
    """An item that `spec.items` declares."""

    set_name: str
    name: str
    weight: int
    data: str  # JSON; "" if it has no data


@dataclass(frozen=True, slots=True, kw_only=True)
class Storage:
    """The settings of the members' data volumes."""

    size: str
    class_name: str | None  # None: the default class; empty: no class
    when_deleted: Retention
    when_scaled: Retention
    ephemeral: bool
    labels: Mapping[str, str] = field(default_factory=dict)  # labels for the volume claims
    annotations: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """The schedule, location and retention of backups. The location is a claim or a URL."""

    schedule: str
    claim: str = ""
    url: str = ""
    secret: str = ""  # its keys become the variables that hold the URL's credentials
    keep: int
    # The remaining fields describe the job's pod.
    resources: Mapping[str, Any]
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    affinity: Mapping[str, Any] | None  # None: the node affinity of the members
    mounts: tuple[Mapping[str, Any], ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Restore:
    """The location of the backup from which a new cluster starts.

    It is a claim or a URL. With neither, `kubectl parti restore` uploads the backup to the pod.
    """

    claim: str = ""
    path: str = ""  # a file or a directory, relative to the volume's root
    url: str = ""
    secret: str = ""
    optional: bool = False  # an empty location starts a new cluster
    # The spec has no `restore`, so the first pod only checks that `backup` has saved nothing here.
    only_checks: bool = False
    mounts: tuple[Mapping[str, Any], ...] = ()  # of the backup job, such as the bucket's CA

    @property
    def hashed(self) -> list[object]:
        """The fields for hashes, which must stay the same for a spec of the last release."""
        has_more = not self.claim or self.optional
        more = [self.url, self.secret, self.optional] if has_more else []
        return [self.claim, self.path, *more, *([self.mounts] if self.only_checks else [])]

    @property
    def place(self) -> tuple[str, str, str]:
        """The location, in a form that can be compared."""
        return self.url.rstrip("/"), self.claim, self.path.rstrip("/")


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildNames:
    """The names of the children that users can rename to avoid conflicts with their objects."""

    service: str
    disruption_budget: str
    network_policy: str
    pod_monitor: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """The cluster's replicated policy, in the form that `Admin.SetPolicy` accepts."""

    strategy: Strategy
    rebalance: bool
    moves_in_flight_max: int
    partition_cooldown_ms: int
    coalesce_quiet_ms: int
    coalesce_max_ms: int
    voters_max: int
    voter_replace_after_ms: int
    move_deadline_ms: int
    load_aware: bool
    # Below level 3 the leader reports None. A request with None leaves the field unchanged.
    move_patience_ms: int | None = None
    load_by: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSpec:
    """The parsed and validated spec of one PartiCluster."""

    ref: ClusterRef
    # The PartiCluster's UID, or the ID on disks left by an earlier PartiCluster of this name.
    cluster_id: str
    generation: int
    replicas: int
    partitions: int
    voters: int
    mode: Mode
    # How long a member keeps serving after its lease has expired; 0 in mode Strict.
    available_for_ms: int
    template: Mapping[str, Any]
    placement: Placement
    rebalance: Rebalance
    lease_ttl_ms: int
    timeouts: Timeouts
    sidecar: Sidecar
    storage: Storage
    volume_claims: tuple[Mapping[str, Any], ...]  # claim templates for the application
    max_unavailable: int
    service_annotations: Mapping[str, str]
    child_names: ChildNames
    network_policy: bool
    pod_monitor: bool
    pod_monitor_labels: Mapping[str, str]
    topology_spread: TopologySpread
    paused: bool
    tls: Tls = Tls()
    items: tuple[DeclaredItem, ...] | None = None  # None if spec.items is absent
    http: Http | None = None
    settings: tuple[tuple[str, str], ...] = ()  # sidecar variables derived from spec fields
    service_type: ServiceType = ServiceType.CLUSTER_IP
    service_ports: tuple[Mapping[str, Any], ...] = ()  # empty: use the containers' ports
    service_labels: Mapping[str, str] = field(default_factory=dict)
    # Settings to copy to the application's Service, by the name of the Service's field.
    service_policies: Mapping[str, str] = field(default_factory=dict)
    backup: Backup | None = None
    restore: Restore | None = None
    gateway: Gateway | None = None
    entities: Entities | None = None
    min_ready_ms: int = 0
    roll_pods_max: int | None = None  # `rollingUpdate.maxUnavailable`, as a number of pods
    holds_on_errors: bool = True
    # The NetworkPolicy peers that may reach the application; None admits all.
    application_peers: tuple[Mapping[str, Any], ...] | None = None
    common_metadata: CommonMetadata = field(default_factory=CommonMetadata)

    @property
    def start_ms(self) -> int:
        """How long the template's probes allow the application to start."""
        return start_ms(self.template)

    @property
    def backup_check(self) -> Restore | None:
        """Where a new cluster looks for a lost one's backups. An ephemeral one cannot restore."""
        if (backup := self.backup) is None or self.storage.ephemeral:
            return None
        return Restore(
            claim=backup.claim,
            path=self.ref.name if backup.claim else "",
            url=backup.url,
            secret=backup.secret,
            only_checks=True,
            mounts=backup.mounts,
        )

    @property
    def server(self) -> Http | None:
        """The application's HTTP server, from `spec.http` or `spec.gateway`."""
        return self.http if self.gateway is None else self.gateway.server

    @property
    def derived(self) -> DerivedTimeouts:
        """The timeouts that depend on those of the spec."""
        return derive_timeouts(
            lease_ms=self.lease_ttl_ms,
            handover_ms=self.timeouts.handover_ms,
            patience_ms=self.timeouts.effective_patience_ms,
            drain_ms=self.timeouts.drain_ms,
        )

    def voters_for(self, replicas: int) -> int:
        """Return the voter count: as specified, or the largest odd number that `replicas`
        allows.
        """
        assert replicas > 0, "a cluster has members"
        return max(count for count in VOTERS_ALLOWED if count <= min(self.voters, replicas))

    def policy(self, replicas: int) -> Policy:
        """Return the replicated policy for a cluster with this many members, at any level."""
        return Policy(
            strategy=self.placement.strategy,
            rebalance=self.rebalance.mode is RebalanceMode.AUTO,
            moves_in_flight_max=self.rebalance.moves_in_flight_max,
            partition_cooldown_ms=self.placement.cooldown_ms,
            coalesce_quiet_ms=self.placement.coalesce_quiet_ms,
            coalesce_max_ms=self.placement.coalesce_max_ms,
            voters_max=self.voters_for(replicas),
            voter_replace_after_ms=VOTER_REPLACE_AFTER_MS,
            move_deadline_ms=self.derived.move_deadline_ms,
            load_aware=self.placement.load_aware,
        )
