"""Run the actions of a plan in order, stopping at the first failure.

Actions are idempotent and carry preconditions, so nothing is rolled back: the next pass observes
the result. The Lease is checked before each action, and an action ends when the Lease does.

A late eviction or deletion continues only while a new observation leads to it again. Its UID does
not notice that another voter has died meanwhile, and a disruption budget notices that late.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from http import HTTPStatus
from typing import Any, Final, Protocol

from parti_common.kube.quantities import amount
from parti_operator import names
from parti_operator.actions import (
    Action,
    ApplyChild,
    Bootstrap,
    ClearAnnotation,
    DeclareItems,
    DeleteChild,
    DeleteClaim,
    DeletePod,
    DescribeMember,
    EvictPod,
    ForceNewQuorum,
    GrowClaim,
    LabelClaim,
    RaiseLevel,
    RetainClaims,
    SetIntent,
    SetPolicy,
    Split,
    TransferLeader,
    WriteCertificate,
)
from parti_operator.admin_client import SidecarAction, SidecarError, Sidecars
from parti_operator.children import (
    admitted,
    differs,
    has_additions,
    metadata_hash,
    must_be_written,
    repaired,
    strategy_patch,
    takeover,
)
from parti_operator.kube.api import (
    CLAIM,
    CRON_JOB,
    KINDS,
    PARTI_CLUSTER,
    POD,
    STATEFUL_SET,
    KubeApi,
    KubeError,
    MayRepeat,
    Object,
)
from parti_operator.kube.leader_election import LeaseLostError
from parti_operator.observed import Admitted, ChildKey
from parti_operator.pki.cluster_secrets import CertificateSecrets
from parti_operator.reconcile.admitted_writes import AdmittedWrites
from parti_operator.reconcile.failpoints import Failpoints
from parti_operator.reconcile.observe import Observation

ACTION_TIMEOUT_MS = 105_000  # an action has up to three writes, and each may wait for webhooks
EVICTION_AGAIN_MS = 5_000
REFUSED_AGAIN_MS = 10_000
REPAIR_ATTEMPTS = 3
_BUSY: Final = 429
_LASTING: Final = frozenset({"CONFLICT", "INVALID_ARGUMENT", "STORE_FULL", "UNIMPLEMENTED"})

# Observes the cluster again, and returns whether its plan still has the action.
IsPlanned = Callable[[Action], Awaitable[bool]]
_Removal = DeleteChild | EvictPod | DeletePod | DeleteClaim


class ActionFailedError(Exception):
    """An action failed, or its outcome is unknown."""

    def __init__(self, action: Action, cause: Exception, retry_after_ms: int = 0) -> None:
        super().__init__(f"{action.name}: {str(cause) or 'no answer in time'}")
        self.action = action
        self.retry_after_ms = retry_after_ms  # 0: use the queue's normal backoff
        self._cause = cause

    @property
    def is_permanent(self) -> bool:
        """Whether a retry would fail too: RBAC, quotas, invalid fields, an unsupported split."""
        error = self._cause
        if not isinstance(error, KubeError):
            return _is_refused_by_cluster(self.action, error)
        return error.is_refusal


class Permission(Protocol):
    """Reports for how much longer this process may act; implemented by the election."""

    @property
    def remaining_ms(self) -> int: ...


class Actor:
    """Runs actions against Kubernetes and sidecars. `count` gets each action and its outcome."""

    def __init__(
        self,
        kube: KubeApi,
        sidecars: Sidecars,
        permission: Permission,
        *,
        failpoints: Failpoints,
        count: Callable[[str, str], None],
        certificates: CertificateSecrets | None = None,
    ) -> None:
        self.admitted = AdmittedWrites()
        self._kube = kube
        self._sidecars = sidecars
        self._permission = permission
        self._failpoints = failpoints
        self._certificates = certificates
        self._count = count
        self._handlers: dict[type[Any], Callable[[Observation, Any], Awaitable[None]]] = {
            ApplyChild: self._apply_child,
            WriteCertificate: self._write_certificate,
            RetainClaims: self._retain_claims,
            GrowClaim: self._grow_claim,
            LabelClaim: self._label_claim,
            ClearAnnotation: self._clear_annotation,
            Bootstrap: self._send_to_pod,
            ForceNewQuorum: self._send_to_pod,
            SetIntent: self._send_to_leader,
            DescribeMember: self._send_to_leader,
            SetPolicy: self._send_to_leader,
            TransferLeader: self._send_to_leader,
            DeclareItems: self._send_to_leader,
            RaiseLevel: self._send_to_leader,
            Split: self._send_to_leader,
        }

    async def carry_out(
        self, observation: Observation, actions: tuple[Action, ...], is_planned: IsPlanned
    ) -> None:
        """Run the actions in order. Raises ActionFailedError at a failure, or LeaseLostError."""
        if actions:
            self.admitted.prune(observation.observed)
        for action in actions:
            assert observation.observed.live, f"{action.name} was planned from the cache"
            self._failpoints.before(action.name)
            await self._carry_out(observation, action, is_planned)
            self._failpoints.after(action.name)

    async def _carry_out(
        self, observation: Observation, action: Action, is_planned: IsPlanned
    ) -> None:
        allowed_ms = self._permission.remaining_ms
        if allowed_ms <= 0:
            raise LeaseLostError("the lease may have expired")
        try:
            async with asyncio.timeout(ACTION_TIMEOUT_MS / 1000), self._while_leading(allowed_ms):
                if isinstance(action, _Removal):
                    await self._remove(observation, action, partial(is_planned, action))
                else:
                    await self._handlers[type(action)](observation, action)
        except (KubeError, SidecarError, TimeoutError, _TargetGoneError) as error:
            self._count(action.name, "failed")
            raise ActionFailedError(action, error, _retry_after_ms(action, error)) from error
        self._count(action.name, "done")

    @asynccontextmanager
    async def _while_leading(self, allowed_ms: int) -> AsyncIterator[None]:
        """Time the block out after `allowed_ms`, or as much later as renewals extend the Lease."""
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            if (remaining_ms := self._permission.remaining_ms) > 0:
                timer = loop.call_later(remaining_ms / 1000, check)
            else:
                deadline.reschedule(loop.time())

        async with asyncio.timeout(None) as deadline:
            timer = loop.call_later(allowed_ms / 1000, check)
            try:
                yield
            finally:
                timer.cancel()

    async def _apply_child(self, observation: Observation, action: ApplyChild) -> None:
        """Apply a child, then remove the fields that other managers added with a merge patch.

        An observed child is ours, so it is applied with force. A new child is applied without
        force, which fails if another client has just created an object of that name. If
        admission has changed it, it is applied again, since a webhook may act only on creation.
        """
        child, observed = dict(action.child), observation.observed
        key = ChildKey(child["kind"], child["metadata"]["name"])
        namespace, exists = observed.cluster.ref.namespace, key in observed.children
        if patch := strategy_patch(child, observed.children.get(key)):
            await self._kube.merge(KINDS[key.kind], namespace, key.name, patch)
        if exists:
            live = await self._apply_over_edits(key, namespace, child)
        else:
            live = await self._kube.apply(child, force=False)
        if not exists and must_be_written(child, live):
            metadata = {**child["metadata"], "uid": live["metadata"]["uid"]}
            live = await self._kube.apply({**child, "metadata": metadata}, force=True)
        live = await self._remove_additions(key, namespace, child, live)
        is_changed = must_be_written(_without_version(child), live)
        self.admitted.note(observed, key, admitted(child, live) if is_changed else None)

    async def _apply_over_edits(self, key: ChildKey, namespace: str, child: Object) -> Object:
        """Apply with force, even if an added field excludes a desired one.

        An apply keeps the fields of other managers, so a probe could get two handlers, which is
        invalid. Once the operator manages those fields, the same apply removes them.
        """
        try:
            return await self._kube.apply(child, force=True)
        except KubeError as error:
            if error.status != HTTPStatus.UNPROCESSABLE_ENTITY:
                raise
            live = await self._kube.get(KINDS[key.kind], namespace, key.name)
            if not (has_additions(child, live) and (patch := takeover(live))):
                raise
        await self._kube.merge(KINDS[key.kind], namespace, key.name, patch)
        return await self._kube.apply(child, force=True)

    async def _remove_additions(
        self, key: ChildKey, namespace: str, child: Object, applied: Object
    ) -> Object:
        """Remove what the apply has left, and retry a conflict unless the spec has changed.

        Return the result of the last write, never of a read, which may show a new edit.

        A controller answers the apply with a status write, which conflicts with the patch. If the
        pass ended there, the next one would take the half-restored template for a release.
        """
        live = applied
        for attempts_left in reversed(range(REPAIR_ATTEMPTS)):
            version = {"resourceVersion": live["metadata"]["resourceVersion"]}
            whole = {**child, "metadata": {**child["metadata"], **version}}
            if not (has_additions(whole, live) and must_be_written(whole, live)):
                break
            try:
                patch = repaired(whole, live)
                return await self._kube.merge(KINDS[key.kind], namespace, key.name, patch)
            except KubeError as error:
                if not (error.is_conflict and attempts_left):
                    raise
                before, live = live, await self._kube.get(KINDS[key.kind], namespace, key.name)
                if _uid_and_spec(live) != _uid_and_spec(before):
                    raise
        return applied

    async def _write_certificate(self, observation: Observation, action: WriteCertificate) -> None:
        assert self._certificates is not None, "certificates are planned only with TLS support"
        await self._certificates.write(observation.observed.cluster.ref, action)

    async def _remove(
        self, observation: Observation, action: _Removal, may_repeat: MayRepeat
    ) -> None:
        namespace = observation.observed.cluster.ref.namespace
        delete = partial(self._kube.delete, uid=action.uid, may_repeat=may_repeat)
        match action:
            case EvictPod():
                await self._kube.evict(namespace, action.pod, uid=action.uid, may_repeat=may_repeat)
            case DeletePod():
                await delete(POD, namespace, action.pod, grace_seconds=0 if action.force else None)
            case DeleteClaim():
                await delete(CLAIM, namespace, action.claim)
            case DeleteChild():
                await delete(KINDS[action.kind], namespace, action.object_name)

    async def _retain_claims(self, observation: Observation, action: RetainClaims) -> None:
        ref = observation.observed.cluster.ref
        policy = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}
        patch = {"metadata": {"uid": action.uid}, "spec": policy}
        await self._kube.merge(STATEFUL_SET, ref.namespace, names.stateful_set(ref.name), patch)

    async def _grow_claim(self, observation: Observation, action: GrowClaim) -> None:
        patch = {
            "metadata": {"uid": action.uid},
            "spec": {"resources": {"requests": {"storage": action.size}}},
        }
        namespace = observation.observed.cluster.ref.namespace
        claim = await self._kube.merge(CLAIM, namespace, action.claim, patch)
        size = claim["spec"]["resources"]["requests"]["storage"]
        if (amount(size) or 0) < (amount(action.size) or 0):
            text = f"an admission webhook limits the claim {action.claim} to {size}"
            raise KubeError(HTTPStatus.FORBIDDEN, "Forbidden", f"{text}, not {action.size}")

    async def _label_claim(self, observation: Observation, action: LabelClaim) -> None:
        namespace = observation.observed.cluster.ref.namespace
        if action.patch:
            patch = {"metadata": {"uid": action.uid, **action.patch}}
            await self._kube.merge(CLAIM, namespace, action.claim, patch)
        metadata = {
            "name": action.claim,
            "namespace": namespace,
            "uid": action.uid,
            "labels": dict(action.labels),
            "annotations": dict(action.annotations),
        }
        claim = {"apiVersion": CLAIM.api_version, "kind": CLAIM.name, "metadata": metadata}
        live = (await self._kube.apply(claim, force=True))["metadata"]
        record = Admitted(metadata_hash(metadata, live)) if differs(metadata, live) else None
        self.admitted.note(observation.observed, ChildKey(CLAIM.name, action.claim), record)

    async def _clear_annotation(self, observation: Observation, action: ClearAnnotation) -> None:
        ref = observation.observed.cluster.ref
        found = await self._kube.get(PARTI_CLUSTER, ref.namespace, ref.name)
        annotations: Mapping[str, str] = found["metadata"].get("annotations") or {}
        if annotations.get(action.key) != action.value:
            return
        patch: Object = {
            "metadata": {
                "resourceVersion": found["metadata"]["resourceVersion"],
                "annotations": {action.key: None},
            }
        }
        written = await self._kube.merge(PARTI_CLUSTER, ref.namespace, ref.name, patch)
        planned_for = observation.resource["metadata"]
        if planned_for["resourceVersion"] == found["metadata"]["resourceVersion"]:
            # Removing the annotation changed the resource version, so the status write must expect
            # the new one.
            planned_for["resourceVersion"] = written["metadata"]["resourceVersion"]

    async def _send_to_pod(
        self, observation: Observation, action: Bootstrap | ForceNewQuorum
    ) -> None:
        known = {pod.name: pod.uid for pod in observation.observed.pods}
        if known.get(action.pod) != action.pod_uid:
            raise _TargetGoneError(f"pod {action.pod} was replaced or deleted after planning")
        await self._send(observation, action.pod, action)

    async def _send_to_leader(self, observation: Observation, action: SidecarAction) -> None:
        view, sidecars = observation.observed.view, observation.observed.sidecars
        if view is None:
            raise _TargetGoneError("no leader is known")
        leading = [pod for pod, sidecar in sidecars.items() if sidecar.member_id == view.leader]
        if not leading:
            raise _TargetGoneError("the leader's pod is not known")
        await self._send(observation, leading[0], action)

    async def _send(self, observation: Observation, pod: str, action: SidecarAction) -> None:
        address = observation.addresses.get(pod)
        if address is None:
            raise _TargetGoneError(f"pod {pod} has no address")
        await self._sidecars.carry_out(address, action)


class _TargetGoneError(Exception):
    """The pod or leader that an action was planned for is no longer there."""


def _is_refused_by_cluster(action: Action, error: Exception) -> bool:
    """Return whether a sidecar permanently rejected a restore, items, a level or a split."""
    asked_for = isinstance(action, Bootstrap | DeclareItems | RaiseLevel | Split)
    return asked_for and isinstance(error, SidecarError) and error.reason in _LASTING


def _retry_after_ms(action: Action, error: Exception) -> int:
    """Return a fixed retry delay for an expected refusal, or 0 for exponential backoff.

    A blocked eviction, a refused backup CronJob and a refusal by the leader must not slow down the
    cluster's other work. Any other failure may last for hours, so it backs off.
    """
    if _is_refused_by_cluster(action, error):
        return REFUSED_AGAIN_MS
    if isinstance(action, ApplyChild) and action.child["kind"] == CRON_JOB.name:
        return REFUSED_AGAIN_MS
    if isinstance(action, EvictPod) and isinstance(error, KubeError) and error.status == _BUSY:
        return max(error.retry_after_ms, EVICTION_AGAIN_MS)
    return 0


def _without_version(child: Object) -> Object:
    """Return the child without the precondition of a guarded write, which the write outdates."""
    metadata = {key: value for key, value in child["metadata"].items() if key != "resourceVersion"}
    return {**child, "metadata": metadata}


def _uid_and_spec(child: Object) -> tuple[object, object]:
    """Return the UID and the spec of a child; a status write changes neither."""
    return child["metadata"]["uid"], child.get("spec")
