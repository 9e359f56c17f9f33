"""Apply the operator's actions to the model, and check the safety invariants.

Each action runs with its preconditions, as on a real API server or sidecar. An action that violates
an invariant raises `ForbiddenError`.
"""

from typing import Any

from parti_operator import names
from parti_operator.actions import (
    Action,
    ApplyChild,
    Bootstrap,
    ClearAnnotation,
    DeleteChild,
    DeleteClaim,
    DeletePod,
    DescribeMember,
    EvictPod,
    ForceNewQuorum,
    SetIntent,
    SetPolicy,
    TransferLeader,
)
from parti_operator.children import sidecar_image
from parti_operator.children.common import digest
from parti_operator.observed import ChildKey, Intent, NodeState, Role
from tests.parti_operator.plan.model_cluster import ClusterModel, Process, RefusedError
from tests.parti_operator.plan.model_kubernetes import (
    GRACE_TICKS,
    START_MS,
    STATEFUL_SET,
    UID,
    Kubernetes,
    Pod,
)

__all__ = ["UID", "ForbiddenError", "Harness"]


class ForbiddenError(AssertionError):
    """An action of the operator violated a safety invariant."""


class Harness(Kubernetes):
    """The model of the PartiCluster `orders`, which runs actions and checks their safety."""

    planned_from = None  # the latest observation
    is_fenced = False  # whether a removal of its plan has shown that the observation was current
    scaled_away = frozenset()  # UIDs of pods

    def observe(self, objects, replies, *, live):
        self.planned_from, self.is_fenced = super().observe(objects, replies, live=live), False
        return self.planned_from

    def carry_out(self, action: Action) -> None:
        """Run an action. Raises RefusedError if a precondition fails, ForbiddenError if unsafe."""
        shown = f"apply {action.child['kind']}" if isinstance(action, ApplyChild) else action
        self.log.append(f"{(self.now_ms - START_MS) / 1000:.1f} s: {shown}"[:160])
        match action:
            case SetIntent() | DescribeMember() | SetPolicy() | TransferLeader():
                self._call_leader(action)
            case Bootstrap():
                self._bootstrap(action)
            case ForceNewQuorum():
                self._force(action)
            case _:
                self._write_object(action)

    def _write_object(self, action: Action) -> None:
        match action:
            case ApplyChild():
                self._apply(action)
            case DeleteChild():
                self._check_unread(action.kind, action.object_name, "deleted")
                self.children.pop(ChildKey(action.kind, action.object_name), None)
            case EvictPod():
                self._evict(action)
            case DeletePod():
                self._delete_pod(action)
            case DeleteClaim():
                self._delete_claim(action)
            case ClearAnnotation():
                self.annotate(action.key, None)
            case _:
                raise ForbiddenError(f"{action.name} has no reason here")

    def _apply(self, action: ApplyChild) -> None:
        child: dict[str, Any] = {**action.child}
        key = ChildKey(child["kind"], child["metadata"]["name"])
        live = self.children.get(key)
        metadata = dict(child["metadata"])
        wanted = {k: metadata.pop(k) for k in ("uid", "resourceVersion") if k in metadata}
        found = {} if live is None else live["metadata"]
        if any(found.get(k) != value for k, value in wanted.items()):
            raise RefusedError("the child has changed")
        if key == STATEFUL_SET:
            self._check_replicas(int(child["spec"]["replicas"]), guarded=bool(wanted))
            self._check_slot(child, live)
            self.revision = digest(child["spec"]["template"])
            self.templates[self.revision] = child["spec"]["template"]
        if live is not None and child.get("data") != live.get("data"):
            self._check_unread(key.kind, key.name, "changed")
        uid = found.get("uid") or self.new_uid()
        metadata |= {"uid": uid, "resourceVersion": str(len(self.log))}
        self.children[key] = {**child, "metadata": metadata}

    def _check_slot(self, wanted: dict[str, Any], live: dict[str, Any] | None) -> None:
        """Fail if the sidecar image changes although the cluster has no rollout slot."""
        if self.slot or live is None or not self.status.get("clusterID"):
            return
        if names.ROLLOUT_SLOT_ANNOTATION in live["metadata"]["annotations"]:
            return
        images = {sidecar_image(one["spec"]["template"]) for one in (wanted, live)}
        if len(images) > 1:
            raise ForbiddenError(f"the sidecars change without a rollout slot: {images}")

    def _check_unread(self, kind: str, name: str, how: str) -> None:
        """Fail if a ConfigMap that a pod mounts is changed or deleted: sidecars may restart."""
        readers = [pod.name for pod in self.pods.values() if pod.config_map == name]
        if kind == "ConfigMap" and readers:
            raise ForbiddenError(f"{name} is {how} though {readers} read it")

    def _check_replicas(self, replicas: int, *, guarded: bool) -> None:
        ending = [pod for pod in self.pods.values() if pod.ordinal >= replicas]
        if replicas < self.replicas and not guarded:
            raise ForbiddenError("replicas are lowered without a precondition")
        if replicas >= self.replicas:
            return
        members = self.cluster.members if self.cluster is not None else {}
        for pod in ending:
            self._check_end(pod, "scaled away")
            member = members.get(pod.disk.member_id)
            if member is not None and member.intent is Intent.REMOVE:
                self.scaled_away |= {pod.uid}
                if member.role is Role.VOTER:
                    raise ForbiddenError(f"{pod.name} is scaled away with its vote")

    def _check_end(self, pod: Pod, how: str) -> None:
        """Fail if the operator terminates a pod that owns partitions or that the quorum needs."""
        cluster, member_id = self.cluster, pod.disk.member_id
        if cluster is None or member_id not in cluster.alive & cluster.members.keys():
            return
        skipped = names.SKIP_DRAIN_CHECK_ANNOTATION in self.resource["metadata"].get(
            "annotations", {}
        )
        alone = len(cluster.members) == 1
        # A member that was still joining may get partitions before the action; its pod drains them.
        view = self.planned_from.view
        is_new = view and not any(m.member_id == member_id and m.caught_up for m in view.members)
        owners = {m.member_id for m in view.members if m.partitions_owned} if view else ()
        was_idle = is_new and member_id not in owners
        if cluster.owned(member_id) and not (skipped or alone or was_idle):
            raise ForbiddenError(f"{pod.name} is {how} though its member owns partitions")
        member = cluster.members[member_id]
        sole_vote = len(cluster.voters()) == 1 == self.spec.voters_for(self.spec.replicas)
        if (
            member.role is Role.VOTER
            and not sole_vote
            and not cluster.has_majority(without=member_id)
        ):
            raise ForbiddenError(f"{pod.name} is {how} though the quorum needs it")

    def _pod(self, name: str, uid: str) -> Pod:
        pod = self.pods.get(names.ordinal(name))
        if pod is None or pod.uid != uid:
            raise RefusedError(f"{name} has another UID")
        return pod

    def _evict(self, action: EvictPod) -> None:
        pod = self._pod(action.pod, action.uid)
        healthy = sum(1 for p in self.pods.values() if self.is_ready(p))
        if self.is_ready(pod) and healthy <= self.replicas - self.spec.max_unavailable:
            raise RefusedError("the disruption budget is used up")
        self._check_end(pod, "evicted")
        self._check_batch(pod)
        if pod.ending is None:
            pod.ending = GRACE_TICKS

    def _delete_pod(self, action: DeletePod) -> None:
        pod = self._pod(action.pod, action.uid)
        if action.force:
            if self.nodes.get(pod.node) in (NodeState.READY, NodeState.UNREACHABLE):
                raise ForbiddenError(f"{pod.name} is forced off a node that may run it")
            del self.pods[pod.ordinal]
            return
        self._check_end(pod, "deleted")
        self._check_batch(pod)
        if pod.ending is None:
            pod.ending = GRACE_TICKS

    def _check_batch(self, pod: Pod) -> None:
        """Fail if a batch is too large, has a voter, or precedes the first working updated pod."""
        batch = self.status.get("roll", {}).get("pods", ())
        seen, view = self.planned_from, self.planned_from.view
        serving = {p.name: p.revision for p in seen.pods if p.ready and not p.deleting}
        away = set(batch) - serving.keys()
        if view is None or pod.name not in batch or pod.name in away or not away:
            return
        if len(away) >= (seen.cluster.roll_pods_max or seen.cluster.max_unavailable):
            raise ForbiddenError(f"{pod.name} is replaced while {away} are away")
        if any(m.role is Role.VOTER and m.name == pod.name and m.session for m in view.members):
            raise ForbiddenError(f"the voter {pod.name} is replaced together with {away}")
        if seen.stateful_set.update_revision not in serving.values():
            raise ForbiddenError(f"{pod.name} and {away} are replaced before any pod has worked")

    def _delete_claim(self, action: DeleteClaim) -> None:
        ordinal = names.ordinal(action.claim)
        claim = self.claims.get(ordinal)
        if claim is None or claim.uid != action.uid:
            raise RefusedError("the claim has another UID")
        cluster = self.cluster
        if cluster is not None and claim.disk.member_id in cluster.alive & cluster.members.keys():
            raise ForbiddenError(f"the disk of the living member {ordinal} is deleted")
        if cluster is not None and not cluster.has_majority():
            raise ForbiddenError("a disk is deleted without a quorum")
        claim.deleting = True

    def _bootstrap(self, action: Bootstrap) -> None:
        pod = self._pod(action.pod, action.pod_uid)
        if not self.is_running(pod):
            raise RefusedError("the sidecar does not answer")
        if self.cluster is not None and pod.disk.cluster_id == action.cluster_id:
            return
        if self.cluster is not None or pod.disk.cluster_id:
            raise ForbiddenError("a second history begins")
        self.founded.append(pod.uid)
        owners = [0] * action.partitions
        self.cluster = ClusterModel(action.cluster_id, action.policy, owners)
        process = Process(pod.name, pod.disk)
        self.cluster.leader = self.cluster.admit(process, Role.VOTER).member_id

    def _force(self, action: ForceNewQuorum) -> None:
        pod = self._pod(action.pod, action.pod_uid)
        if not self.is_running(pod):
            raise RefusedError("the sidecar does not answer")
        cluster = self.cluster
        if cluster is None or cluster.leader or pod.disk.incarnation != cluster.incarnation:
            raise ForbiddenError("a quorum is forced that is not lost, or twice")
        cluster.force(pod.disk.member_id)
        pod.disk.incarnation = cluster.incarnation
        pod.down = 2

    def _call_leader(self, action: SetIntent | DescribeMember | SetPolicy | TransferLeader) -> None:
        cluster = self.cluster
        if cluster is None or not cluster.leader:
            raise RefusedError("there is no leader")
        match action:
            case SetIntent(member_id, Intent.REMOVE, expected):
                self._check_removal(cluster, member_id, expected)
            case SetIntent(member_id):
                self._check_return(member_id)
        cluster.call(action)

    def _check_removal(self, cluster: ClusterModel, member_id: int, expected: int) -> None:
        """Fail unless votes leave one at a time, and leave a live majority behind."""
        if expected not in (0, cluster.config_index):
            return  # the removal will be rejected
        seen = {member.member_id: member for member in self.planned_from.view.members}
        is_voter = seen[member_id].role is Role.VOTER
        if not expected and (is_voter or not self.is_fenced):
            raise ForbiddenError(f"{seen[member_id].name} is removed without a precondition")
        self.is_fenced = not is_voter
        if not is_voter:
            return
        rest = [m for m in cluster.voters() if m.member_id != member_id]
        if any(m.intent is Intent.REMOVE for m in rest):
            raise ForbiddenError("two votes are removed at once")
        alive = sum(1 for m in rest if seen[m.member_id].session)
        if alive * 2 <= len(rest) and not seen[member_id].leader:
            raise ForbiddenError("a vote is removed though the other voters have no live majority")

    def _check_return(self, member_id: int) -> None:
        """Fail if a member may get a vote again although its pod and disk are about to go."""
        for pod in self.pods.values():
            goes = pod.uid in self.scaled_away and pod.ending is not None
            if goes and pod.disk.member_id == member_id and self._was_ending(pod):
                raise ForbiddenError(f"the removal of {pod.name} is withdrawn while it terminates")

    def _was_ending(self, pod: Pod) -> bool:
        return any(seen.uid == pod.uid and seen.deleting for seen in self.planned_from.pods)
