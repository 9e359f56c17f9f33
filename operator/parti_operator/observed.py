"""One look at a cluster: everything that a plan may know, as values. Pure.

`observe` fills it, `plan` reads it. Nothing in here is computed: what follows from the facts is the
plan's business. Two rules make a look trustworthy:

- `live` says that the objects were read from the API server just now. A look from the watches'
  cache is enough for whatever can be repeated or taken back; nothing is destroyed on its word.
- `view` is the word of the leader alone, and None when no leader answered. A member's own opinion
  of the cluster, which may be old, is in `sidecars` and never mixed with it.

Absent means not seen: a sidecar that did not answer has no entry in `sidecars`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, NamedTuple, TypeAlias

from parti_operator.spec.values import ClusterSpec, Policy

KubeObject: TypeAlias = Mapping[str, Any]


class ChildKey(NamedTuple):
    """A child of a PartiCluster, inside its namespace."""

    kind: str
    name: str


class Intent(StrEnum):
    """What people or the operator want of a member; as in the cluster's table."""

    NONE = "none"
    CORDON = "cordon"
    DRAIN = "drain"
    REMOVE = "remove"


class Role(StrEnum):
    """A member's part in consensus."""

    VOTER = "voter"
    LEARNER = "learner"


class SidecarState(StrEnum):
    """What a sidecar says of itself."""

    WAITING = "waiting"  # no state, not told to join or to bootstrap
    JOINING = "joining"  # no state, asks its peers to take it in
    READY = "ready"
    DRAINING = "draining"
    REMOVED = "removed"  # has state, and is no member any more
    OTHER = "other"  # a word that this operator does not know


class NodeState(StrEnum):
    """What Kubernetes knows of a node. A node that is not listed is gone."""

    READY = "ready"
    UNREACHABLE = "unreachable"  # what runs there may still run
    OUT_OF_SERVICE = "out-of-service"  # a person vouches that nothing runs there


@dataclass(frozen=True, slots=True)
class StatefulSetSeen:
    """The facts of the StatefulSet that plans turn on; the whole object is among the children."""

    uid: str
    resource_version: str
    replicas: int
    update_revision: str  # of the newest template; "" while the controller has not looked at it
    claim_size: str  # of its claim template, which can never change; "" without one


@dataclass(frozen=True, slots=True)
class PodProblem:
    """Why a pod does not run and will not by itself in a moment, in Kubernetes' words."""

    reason: str  # one word: Unschedulable, ImagePullBackOff, CrashLoopBackOff, ...
    message: str = ""
    container: str = ""  # "": the pod as a whole
    since: str = ""  # if it may pass by itself for a while

    def __str__(self) -> str:
        return ": ".join(part for part in (self.container, self.reason, self.message) if part)


@dataclass(frozen=True, slots=True)
class PodSeen:
    """A pod of the StatefulSet."""

    name: str
    uid: str
    ordinal: int
    revision: str  # label controller-revision-hash
    config_hash: str = ""  # annotation: of the settings that its sidecar reads
    node: str = ""  # "" while it is not scheduled
    ready: bool = False
    deleting: bool = False
    labels: Mapping[str, str] = field(default_factory=dict)
    problem: PodProblem | None = None
    creating_since: str = ""  # its containers are being created; "" when they are not
    unready_since: str = ""  # all of them have started, and the pod is not ready all the same
    sidecar_exit_code: int | None = None  # None while it runs
    application_runs: bool = False  # all containers but the sidecar and other init containers


@dataclass(frozen=True, slots=True)
class ClaimSeen:
    """A PersistentVolumeClaim of a pod, whether that pod exists or not."""

    name: str
    uid: str
    ordinal: int
    cluster_id: str  # label: the cluster that it was made for; "" without one
    size: str  # as requested
    node: str = ""  # annotation selected-node, if any; live: the only one that it can be on
    volume: str = ""  # the PersistentVolume, once there is one
    bound: bool = True  # to that volume; before, Kubernetes refuses to let it grow
    deleting: bool = False


@dataclass(frozen=True, slots=True)
class NodeSeen:
    """A node of the Kubernetes cluster."""

    name: str
    state: NodeState
    zone: str
    labels: Mapping[str, str] = field(default_factory=dict)


class TlsMode(StrEnum):
    """The steps to encryption, in their order. Members of neighbouring ones reach each other."""

    ACCEPT = "accept"  # takes TLS and plain, dials plain
    PREFER = "prefer"  # takes both, dials with TLS
    REQUIRE = "require"  # TLS alone


class CertificateRole(StrEnum):
    """For whom the operator makes certificates, beside itself."""

    MEMBER = "member"
    ADMIN = "admin"


@dataclass(frozen=True, slots=True)
class SecretSeen:
    """A Secret with a certificate; nothing of its key. Sums are SHA-256 in hexadecimal digits."""

    name: str
    version: str = ""  # "": there is none
    problem: str = ""  # why it cannot serve
    taken: bool = False  # it belongs to somebody else
    readable: bool = True
    certificate: str = ""  # sum of the file
    trusted: str = ""  # sum of the file
    authorities: tuple[str, ...] = ()  # sums of the CAs in that file
    issuer: str = ""  # which of them has signed; "": none
    due: bool = False  # to be renewed


@dataclass(frozen=True, slots=True)
class TlsSeen:
    """What the operator has to encrypt a cluster with."""

    authorities: tuple[str, ...]  # its CAs, the newest first; none: it may not keep Secrets
    member: SecretSeen
    admin: SecretSeen
    given: SecretSeen | None = None  # the one that the spec names
    mounted: str | None = None  # by the members; "": none. None: no StatefulSet or pod tells
    mounted_serves: bool = True  # the operator could read that Secret, and its files fit
    has_orphans: bool = False  # pods of a deleted StatefulSet: they run, and nobody asks them


@dataclass(frozen=True, slots=True)
class SidecarTls:
    """What a sidecar says of the files that it serves with."""

    mode: str
    certificate: str  # sum of the file
    trusted: str  # sum of the file
    outdated: bool = False  # it has connections to others from before they were read
    plain: bool = False  # others have connections to it without TLS


@dataclass(frozen=True, slots=True)
class SidecarSeen:
    """GetStatus of the sidecar in a pod, asked at the pod's own address."""

    member_id: int
    state: SidecarState
    cluster_id: str  # "" without state
    incarnation: int  # of the cluster as this disk knows it: +1 with every forced quorum
    leader: int  # member id, 0: it knows of none
    term: int
    commit_index: int
    apply_lag: int
    partitions_owned: int
    version: str
    tls: SidecarTls | None = None  # it has no certificate


@dataclass(frozen=True, slots=True)
class MemberSeen:
    """A member as the leader knows it."""

    member_id: int
    name: str  # of its pod
    role: Role
    leader: bool
    session: int  # 0: none open
    intent: Intent
    ready: bool  # a worker is attached
    draining: bool  # it asked to be drained because it ends
    caught_up: bool
    partitions_owned: int
    capacity: int
    zone: str
    last_heard_ms: int  # since its last renewal; -1: not yet by this leader
    version: str
    address: str
    lag: int  # entries behind the leader's commit index


@dataclass(frozen=True, slots=True)
class PartitionCounts:
    """The table in numbers."""

    total: int
    owned: int
    moving: int
    free: int
    former: int = 0  # during a split: the total before it
    unsplit: int = 0  # and how many of those are still to be divided


@dataclass(frozen=True, slots=True)
class MoveSeen:
    """A move that would make placement better and waits for a person."""

    partition: int
    source: str  # names of pods
    target: str


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The leader's word."""

    cluster_id: str
    incarnation: int
    term: int
    leader: int  # member id
    config_index: int  # moves with members, voters, intents, facts, pins and the policy
    policy: Policy
    members: tuple[MemberSeen, ...]
    partitions: PartitionCounts
    waiting: tuple[MoveSeen, ...] = ()  # while rebalancing is manual and nothing moves
    level: int = 1  # what the members write, and so which versions can run
    # By name, of senders that answered while the cluster is on its way to encryption or back.
    # Senders are not among the members: the operator neither makes nor removes them.
    senders_tls: Mapping[str, SidecarTls | None] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class RolloutSlot:
    """Whether the operator's release may change the pods of a cluster now."""

    granted: bool
    waits_for: str = ""  # what holds it up, in words for people
    behind: int = 0  # clusters that wait for the end of this one's turn


@dataclass(frozen=True, slots=True)
class Observed:
    """Everything seen in one look."""

    cluster: ClusterSpec
    status: KubeObject  # of the PartiCluster; {} when it has none yet
    annotations: Mapping[str, str]  # of the PartiCluster
    deleting: bool
    live: bool
    stateful_set: StatefulSetSeen | None
    pods: tuple[PodSeen, ...]  # controlled by that StatefulSet
    claims: tuple[ClaimSeen, ...]
    children: Mapping[ChildKey, KubeObject]  # whole objects, controlled by this PartiCluster
    foreign: tuple[ChildKey, ...]  # objects of a child's name that somebody else controls
    optional_kinds: frozenset[str]  # kinds of other projects that the API server knows (PodMonitor)
    nodes: Mapping[str, NodeSeen] | None  # None: this operator may not read nodes
    sidecars: Mapping[str, SidecarSeen]  # by pod name
    view: ClusterView | None
    # Pods that the StatefulSet's controller may not make, by name.
    refused_pods: Mapping[str, PodProblem] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)  # of the PartiCluster
    slot: RolloutSlot = RolloutSlot(granted=True)
    tls: TlsSeen | None = None  # None: this operator encrypts nothing

    def node_is_gone(self, node: str) -> bool:
        """Nothing runs there any more: it is not listed, or a person vouches for it."""
        if self.nodes is None or not node:
            return False
        seen = self.nodes.get(node)
        return seen is None or seen.state is NodeState.OUT_OF_SERVICE


def is_of_first_release(version: str) -> bool:
    """Whether a sidecar of this version is of 0.1, which knows no senders, items and splits."""
    return version.split(".")[:2] == ["0", "1"]
