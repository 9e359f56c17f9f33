"""A tick-based model of Kubernetes: the PartiCluster, its children, pods, disks and nodes.

It simulates the controllers and kubelets, and keeps the history of its objects so that tests can
plan from a stale cache.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from parti_operator import names
from parti_operator.observed import (
    ChildKey,
    ClaimSeen,
    ClusterView,
    NodeSeen,
    NodeState,
    Observed,
    PodProblem,
    PodSeen,
    RolloutSlot,
    SidecarSeen,
    SidecarState,
    StatefulSetSeen,
)
from parti_operator.plan.model.timestamps import as_text
from parti_operator.spec import ClusterSpec, parse
from tests.parti_operator.defaults import SIDECAR_IMAGE, particluster
from tests.parti_operator.plan.model_cluster import (
    TICK_MS,
    ClusterModel,
    Disk,
    Process,
    RefusedError,
)

UID = "5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f"
START_MS = 1_795_000_000_000
GRACE_TICKS = 12
NO_NODE = PodProblem("Unschedulable", "no node has its volume")
CRASH_LOOP = PodProblem("CrashLoopBackOff", container="app")
BACK_OFF_TICKS = 4  # until the kubelet restarts a crashed application
EVICTION_TICKS = 3  # until the pods of an unreachable node are evicted
SLOW_START_MS = 45_000  # of the image `slow`
KEYS_PER_PARTITION = 5
STATEFUL_SET = ChildKey("StatefulSet", "orders")
SETTINGS: Mapping[str, Any] = {
    "partitions": 8,
    "timeouts": {"failure": "20s", "drain": "6s", "handover": "2s"},
}


@dataclass(slots=True)
class Pod:
    """A pod of the StatefulSet."""

    uid: str
    ordinal: int
    revision: str
    node: str
    disk: Disk
    config_map: str = ""  # name of the ConfigMap that it mounts
    config_hash: str = ""  # hash of the settings that it expects there
    broken: bool = False  # its application never attaches a worker
    mute: bool = False  # its application works, but its readiness probe fails
    sick: bool = False  # its probe fails, because its node is failing
    fragile: bool = False  # its application crashes as soon as it has served a partition
    raising: bool = False  # its handlers fail for every key
    # Its sidecar's counts, as of the last tick in which it owned a partition.
    calls: int = 0
    failed_calls: int = 0
    failing_keys: int = 0
    entity_version: int = 1
    start_ms: int = 0  # the time from the launch of its application until the startup probe passes
    launched_ms: int = 0
    owned_before: int = 0  # its partitions one tick ago; its worker is still starting the others
    crashes: int = 0
    crashed: int = 0  # ticks until the kubelet has restarted its application
    was_ready: bool = False
    since_ms: int = 0  # when its readiness last changed
    age: int = 0
    down: int = 0  # ticks until the kubelet has restarted the containers
    ending: int | None = None  # remaining ticks of the grace period, if terminating
    ends_ms: int = 0  # the end of that period
    is_overruled: bool = False  # it was ready when its node fell silent

    @property
    def name(self) -> str:
        return names.pod("orders", self.ordinal)


@dataclass(slots=True)
class Claim:
    """A PersistentVolumeClaim and the content of its disk."""

    uid: str
    ordinal: int
    node: str
    cluster_id: str
    disk: Disk = field(default_factory=Disk)
    deleting: bool = False


@dataclass(frozen=True, slots=True)
class Objects:
    """A snapshot of the objects in the API server."""

    resource: Mapping[str, Any]
    spec: ClusterSpec
    children: Mapping[ChildKey, Mapping[str, Any]]
    stateful_set: StatefulSetSeen | None
    pods: tuple[PodSeen, ...]
    claims: tuple[ClaimSeen, ...]


@dataclass(frozen=True, slots=True)
class Replies:
    """A snapshot of the sidecars' replies."""

    sidecars: Mapping[str, SidecarSeen]
    view: ClusterView | None


class Kubernetes:
    """Simulates the Kubernetes objects and controllers of one PartiCluster, `orders`."""

    scheduler = None  # see `model_scheduler`; without one, each ordinal has its own node and zone
    shows_starts = False  # whether pods and sidecars report what is still starting
    has_outage = False  # of a dependency, so that the handlers of all pods fail
    has_poison_key = False  # in partition 0

    def __init__(self, *, nodes: int = 4, uid: str = UID, **spec: Any) -> None:
        self.now_ms = START_MS
        self.release = SIDECAR_IMAGE  # the operator's default sidecar image
        self.slot = True  # whether the cluster has a rollout slot
        self.version = 0
        self._write(particluster(uid=uid, **{**SETTINGS, **spec}))
        self.children: dict[ChildKey, dict[str, Any]] = {}
        self.revision = ""  # of the StatefulSet's template
        self.templates: dict[str, Mapping[str, Any]] = {}  # by revision
        self.current_revision = ""  # as in the StatefulSet's status
        self.controller_lags = False  # whether a write to the StatefulSet shows only after a tick
        self.advances_on_delete = False  # as the controllers of newer Kubernetes versions do
        self.pause_ticks = 0  # for which a terminating pod runs on, even if it is drained
        self.synced = ""  # the StatefulSet's resource version that its controller has processed
        self.bad_images: set[str] = {"bad"}
        self.mute_images: set[str] = {"mute"}
        self.pods: dict[int, Pod] = {}
        self.claims: dict[int, Claim] = {}
        self.nodes = {f"node-{i}": NodeState.READY for i in range(nodes)}
        self.cut_ticks: dict[str, int] = {}
        self.cluster: ClusterModel | None = None
        self.founded: list[str] = []  # pod UID of each bootstrap
        self.uids = 0
        self.log: list[str] = []
        self.keeps_history = True  # of every tick, for passes that read a stale cache
        self.objects_before = [self.objects()]
        self.replies_before = [self.replies()]

    # --- observations

    @property
    def status(self) -> Mapping[str, Any]:
        status: Mapping[str, Any] = self.resource.get("status", {})
        return status

    @property
    def replicas(self) -> int:
        child = self.children.get(STATEFUL_SET)
        return int(child["spec"]["replicas"]) if child is not None else 0

    def objects(self) -> Objects:
        stateful_set = None
        if STATEFUL_SET in self.children:
            child = self.children[STATEFUL_SET]
            is_behind = self.controller_lags and self.synced != child["metadata"]["resourceVersion"]
            stateful_set = StatefulSetSeen(
                uid=child["metadata"]["uid"],
                resource_version=child["metadata"]["resourceVersion"],
                replicas=self.replicas,
                update_revision="" if is_behind else self.revision,
                claim_size=self.spec.storage.size,
                current_revision=self.current_revision,
                falls_back=self._partition() is not None,
            )
        return Objects(
            resource=self.resource,
            spec=self.spec,
            children=dict(self.children),
            stateful_set=stateful_set,
            pods=tuple(self._pod_seen(pod) for pod in self.pods.values()),
            claims=tuple(self._claim_seen(claim) for claim in self.claims.values()),
        )

    def replies(self) -> Replies:
        processes = {p.name: p for p in self.processes()}
        sidecars = {name: self._sidecar_seen(p) for name, p in processes.items()}
        view = self.cluster.view() if self.cluster is not None else None
        return Replies(sidecars, view)

    def observe(self, objects: Objects, replies: Replies, *, live: bool) -> Observed:
        seen = Observed(
            cluster=objects.spec,
            status=objects.resource.get("status", {}),
            annotations=objects.resource["metadata"].get("annotations", {}),
            deleting=False,
            live=live,
            stateful_set=objects.stateful_set,
            pods=objects.pods,
            claims=objects.claims,
            children=objects.children,
            foreign=(),
            optional_kinds=frozenset(),
            nodes={
                name: NodeSeen(name, state, f"zone-{name}") for name, state in self.nodes.items()
            },
            sidecars=replies.sidecars,
            view=replies.view,
            slot=RolloutSlot(granted=self.slot),
        )
        return self.scheduler.shown(seen) if self.scheduler else seen

    def _pod_seen(self, pod: Pod) -> PodSeen:
        ready, since = self.is_ready(pod), as_text(pod.since_ms)
        loops = pod.crashed and pod.crashes > 1
        has_started = self.is_running(pod) and not self.is_starting(pod)
        runs = self.shows_starts and pod.age > 0 and not pod.crashed
        return PodSeen(
            name=pod.name,
            uid=pod.uid,
            ordinal=pod.ordinal,
            revision=pod.revision,
            config_hash=pod.config_hash,
            node=pod.node,
            ready=ready,
            deleting=pod.ending is not None,
            problem=(CRASH_LOOP if loops else None) if pod.node else NO_NODE,
            ready_since=since if ready else "",
            unready_since=since if has_started and not ready else "",
            application_runs=runs,
            launched=as_text(pod.launched_ms) if runs and has_started else "",
            last_exit="app: it exited with code 1 (Error)" if pod.crashes else "",
            node_is_silent=pod.is_overruled,
            ends_by=as_text(pod.ends_ms) if pod.ends_ms else "",
        )

    def _claim_seen(self, claim: Claim) -> ClaimSeen:
        return ClaimSeen(
            name=names.data_claim("orders", claim.ordinal),
            uid=claim.uid,
            ordinal=claim.ordinal,
            cluster_id=claim.cluster_id,
            size=self.spec.storage.size,
            node=claim.node,
            deleting=claim.deleting,
        )

    def _sidecar_seen(self, process: Process) -> SidecarSeen:
        disk, cluster = process.disk, self.cluster
        current = cluster is not None and disk.incarnation == cluster.incarnation
        in_cluster = cluster is not None and current and disk.member_id in cluster.members
        state = SidecarState.JOINING if not disk.cluster_id else SidecarState.REMOVED
        if in_cluster:
            state = SidecarState.DRAINING if process.draining else SidecarState.READY
        pod = self.pods[names.ordinal(process.name)]
        owned = self._owned(pod)
        return SidecarSeen(
            member_id=disk.member_id,
            state=state,
            cluster_id=disk.cluster_id,
            incarnation=disk.incarnation,
            leader=cluster.leader if cluster is not None and in_cluster else 0,
            term=cluster.term if cluster is not None else 0,
            commit_index=0 if cluster is None else cluster.config_index,
            apply_lag=0,
            partitions_owned=owned,
            partitions_starting=max(0, owned - pod.owned_before) if self.shows_starts else 0,
            failing_keys=pod.failing_keys,
            calls=pod.calls,
            failed_calls=pod.failed_calls,
            entity_versions={"Cart": pod.entity_version},
            version="1.0.0",
        )

    # --- time

    def processes(self) -> list[Process]:
        """Return the sidecars that are running and reachable."""
        return [
            Process(pod.name, pod.disk, self._has_worker(pod), pod.ending is not None)
            for pod in self.pods.values()
            if self.is_running(pod)
        ]

    def _has_worker(self, pod: Pod) -> bool:
        return not (pod.broken or pod.crashed or self.is_starting(pod))

    def _owned(self, pod: Pod) -> int:
        return self.cluster.owned(pod.disk.member_id) if self.cluster and pod.disk.member_id else 0

    def is_starting(self, pod: Pod) -> bool:
        return self.now_ms < pod.launched_ms + pod.start_ms

    def is_running(self, pod: Pod) -> bool:
        on_line = self.nodes.get(pod.node) is NodeState.READY
        return on_line and pod.age > 0 and not pod.down

    def is_ready(self, pod: Pod) -> bool:
        fails = pod.mute or pod.sick or not self._has_worker(pod)
        if fails or pod.age < 2 or not self.is_running(pod) or self.cluster is None:
            return False
        member = self.cluster.members.get(pod.disk.member_id)
        return member is not None and member.session != 0

    def tick(self) -> None:
        self.now_ms += TICK_MS
        for pod in list(self.pods.values()):
            self._age(pod)
        self._control_nodes()
        self._control_claims()
        self._control_pods()
        if self.cluster is not None:
            self.cluster.tick(self.processes())
        for pod in self.pods.values():
            self._count_failures(pod)
            if self.is_ready(pod) != pod.was_ready:
                pod.was_ready, pod.since_ms = not pod.was_ready, self.now_ms
        if self.keeps_history:
            self.objects_before.append(self.objects())
            self.replies_before.append(self.replies())

    def _count_failures(self, pod: Pod) -> None:
        if pod.down:
            pod.calls = pod.failed_calls = pod.failing_keys = 0
        elif owned := self._owned(pod):
            poison = int(self.has_poison_key and self.cluster.owners[0] == pod.disk.member_id)
            all_fail = pod.raising or self.has_outage
            pod.failing_keys = owned * KEYS_PER_PARTITION if all_fail else poison
            pod.calls, pod.failed_calls = 1_000, 1_000 if all_fail else 500 * poison

    def _age(self, pod: Pod) -> None:
        pod.launched_ms = pod.launched_ms if pod.age else self.now_ms
        pod.owned_before = self._owned(pod)
        pod.age += bool(pod.node)
        pod.down = max(0, pod.down - 1)
        pod.crashed = max(0, pod.crashed - 1)
        serves = self.cluster is not None and self.cluster.owned(pod.disk.member_id)
        if pod.fragile and serves and self.is_ready(pod):
            pod.crashes, pod.crashed = pod.crashes + 1, BACK_OFF_TICKS
        if pod.ending is None or self.nodes.get(pod.node, NodeState.READY) is not NodeState.READY:
            return
        if pod.node and pod.node not in self.nodes:
            return  # no kubelet is left to confirm the termination
        pod.ending -= 1
        cluster, member_id = self.cluster, pod.disk.member_id
        drained = cluster is None or not cluster.owned(member_id)
        pauses = GRACE_TICKS - pod.ending < self.pause_ticks
        if pod.ending > 0 and (pauses or not drained) and self.is_running(pod):
            return
        if cluster is not None and member_id in cluster.members and self.is_running(pod):
            cluster.end_session(cluster.members[member_id])
        del self.pods[pod.ordinal]

    def _control_nodes(self) -> None:
        """Evict the pods of nodes that have not been ready for `EVICTION_TICKS`."""
        for name, state in self.nodes.items():
            self.cut_ticks[name] = self.cut_ticks.get(name, 0) + 1 if state != "ready" else 0
        for pod in self.pods.values():
            if self.cut_ticks.get(pod.node, 0) > EVICTION_TICKS and pod.ending is None:
                pod.ending = GRACE_TICKS
            if pod.ending is not None and not pod.ends_ms:
                pod.ends_ms = self.now_ms + GRACE_TICKS * TICK_MS
            is_silent = bool(self.cut_ticks.get(pod.node))
            pod.is_overruled = is_silent and (pod.is_overruled or pod.was_ready)

    def _control_claims(self) -> None:
        for claim in list(self.claims.values()):
            if claim.deleting and claim.ordinal not in self.pods:
                del self.claims[claim.ordinal]

    def _partition(self) -> int | None:
        """Return the partition of the strategy RollingUpdate, or None for OnDelete."""
        strategy = self.children[STATEFUL_SET]["spec"]["updateStrategy"]
        return None if strategy["type"] == "OnDelete" else strategy["rollingUpdate"]["partition"]

    def _control_revisions(self) -> None:
        """Advance the current revision, which older controllers do only under RollingUpdate."""
        self.synced = self.children[STATEFUL_SET]["metadata"]["resourceVersion"]
        partition = self._partition()
        assert partition is None or partition >= self.replicas, "the controller would replace pods"
        done = [p for p in self.pods.values() if p.revision == self.revision and p.ending is None]
        complete = len(self.pods) == self.replicas == sum(map(self.is_ready, done))
        if not self.current_revision or (complete and (partition or self.advances_on_delete)):
            self.current_revision = self.revision

    def _control_pods(self) -> None:
        if STATEFUL_SET in self.children:
            self._control_revisions()
        for ordinal in range(self.replicas):
            if ordinal not in self.pods:
                self._start_pod(ordinal)
        for pod in self.pods.values():
            if pod.ordinal >= self.replicas and pod.ending is None:
                pod.ending = GRACE_TICKS
            if not pod.node:
                pod.node = self._place(self.claims[pod.ordinal])

    def _start_pod(self, ordinal: int) -> None:
        claim = self.claims.get(ordinal)
        if claim is not None and claim.deleting:
            return
        if claim is None:
            template = self.children[STATEFUL_SET]["spec"]["volumeClaimTemplates"][0]
            cluster_id = template["metadata"]["labels"][names.CLUSTER_ID_LABEL]
            claim = Claim(self.new_uid(), ordinal, "", cluster_id)
            self.claims[ordinal] = claim
        revision = self.revision if self._partition() is None else self.current_revision
        template = self.templates[revision]
        image = template["spec"]["containers"][0]["image"].partition(":")[0]
        volumes = {volume["name"]: volume for volume in template["spec"]["volumes"]}
        self.pods[ordinal] = Pod(
            uid=self.new_uid(),
            ordinal=ordinal,
            revision=revision,
            node=self._place(claim),
            disk=claim.disk,
            config_map=volumes[names.CONFIG_VOLUME]["configMap"]["name"],
            config_hash=template["metadata"]["annotations"][names.CONFIG_HASH_ANNOTATION],
            broken=image in self.bad_images,
            mute=image in self.mute_images,
            fragile=image == "fragile",
            raising=image in ("raising", "versioned"),  # the latter times out at old pods
            entity_version=2 if image == "versioned" else 1,
            start_ms=SLOW_START_MS if image == "slow" else 0,
            since_ms=self.now_ms,
        )

    def _place(self, claim: Claim) -> str:
        """Return the node for a claim's pod, or ""; a local disk binds the pod to its node."""
        if self.scheduler:
            return self.scheduler.place(self, claim)
        if claim.node:
            return claim.node if self.nodes.get(claim.node) is NodeState.READY else ""
        up = [name for name, state in self.nodes.items() if state is NodeState.READY]
        if up:
            claim.node = up[claim.ordinal % len(up)]
        return claim.node

    def new_uid(self) -> str:
        self.uids += 1
        return f"uid-{self.uids}"

    # --- the PartiCluster

    def edit(self, **spec: Any) -> None:
        """Change spec fields as a user would, which increments the generation."""
        metadata = {**self.resource["metadata"]}
        metadata["generation"] += 1
        self._write({**self.resource, "metadata": metadata, "spec": {**self._spec(), **spec}})

    def _spec(self) -> dict[str, Any]:
        spec: dict[str, Any] = self.resource["spec"]
        return spec

    def upgrade(self, sidecar: str) -> None:
        """Simulate an operator upgrade that brings another default sidecar image."""
        self.release = sidecar
        self._write(self.resource)

    def set_image(self, image: str) -> None:
        template = {"spec": {"containers": [{"name": "app", "image": image}]}}
        self.edit(template=template)

    def annotate(self, key: str, value: str | None) -> None:
        known = self.resource["metadata"].get("annotations", {})
        annotations = {k: v for k, v in known.items() if k != key}
        if value is not None:
            annotations[key] = value
        metadata = {**self.resource["metadata"], "annotations": annotations}
        self._write({**self.resource, "metadata": metadata})

    def write_status(self, status: Mapping[str, Any], version: int) -> None:
        if version != self.version:
            raise RefusedError("the PartiCluster has changed")
        if status != self.status:
            self.resource = {**self.resource, "status": dict(status)}
            self.version += 1

    def _write(self, resource: dict[str, Any]) -> None:
        self.resource = resource
        self.spec = parse(resource, self.release)
        self.version += 1
