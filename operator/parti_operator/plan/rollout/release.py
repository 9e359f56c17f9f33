"""Which pods a cluster shall have while a release of the operator goes round the clusters. Pure.

People change a cluster by its spec; that goes at once. A release changes all clusters that name no
image of their own: those take turns, see `turns`. Until its turn a cluster keeps the pods that it
has: made of its spec with the sidecar's former image, or, where the release would make even those
otherwise, by the very template that stands in the API.

Whose turn has begun is marked on the StatefulSet, in the same write that changes its pods. So an
operator that starts anew finds turns as they were. The mark also says whether the cluster was well
then: of one that was not, nobody waits until it is.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from parti_operator import names
from parti_operator.children import (
    differs,
    pod_spec_hash,
    pod_template,
    sidecar_image,
    template_hash,
    tls_secret_of,
)
from parti_operator.names import ConditionType
from parti_operator.observed import ChildKey, KubeObject
from parti_operator.plan.model.cluster_state import ClusterState, is_set
from parti_operator.plan.rollout.config_maps import config_name
from parti_operator.plan.rollout.encryption import NOTHING, Encryption
from parti_operator.spec import ClusterSpec
from parti_operator.spec.sidecar_resources import exceeds_limits, filled

BEGUN: Final = "begun"
BEGUN_UNREADY: Final = "begun-ill"  # when it was not ready
_MARKS = (
    names.ASKED_HASH_ANNOTATION,
    names.TEMPLATE_HASH_ANNOTATION,
    names.SIDECAR_IMAGE_ANNOTATION,
)


@dataclass(frozen=True, slots=True)
class Release:
    """How far the operator's release has come to a cluster."""

    template: Mapping[str, Any]  # of the pods that the cluster shall have now
    waits: bool = False  # for its turn
    slot: str = ""  # as it is marked, until it is over
    marks: Mapping[str, str] | None = None  # of a template that stays although others are asked for

    @property
    def begun(self) -> bool:
        return bool(self.slot)


def plan_release(state: ClusterState, encryption: Encryption = NOTHING) -> Release:
    """One look at the pod template. A cluster that has not begun has nothing to lose: it gets the
    newest one at once.
    """
    live = _stateful_set(state)
    if live is not None and encryption.pods_stay and tls_secret_of(live) == encryption.secret:
        marks = {key: text for key, text in _annotations(live).items() if key in _MARKS}
        return Release(live["spec"]["template"], slot=slot_marker(state), marks=marks)
    secret = encryption.secret
    newest, *as_good = _templates(state, state.rendered, secret)
    if not state.exists:
        return Release(newest)
    if live is None:
        return _as_recorded(state, secret) or Release(newest)
    slot = slot_marker(state)
    for template in (newest, *as_good):
        if _was_written_with(live, template):
            return Release(template, slot="" if _is_over(state, slot) else slot)
    if slot:
        return Release(newest, slot=slot)
    former = _with_former_image(state.rendered, _image_of(live))
    kept = _templates(state, former or state.rendered, secret)
    if _has_spec_changed(state, live):
        return Release(kept[0], waits=former is not None)
    if state.observed.slot.granted:
        return Release(newest, slot=_new_slot_marker(state))
    same = (template for template in kept if _was_written_with(live, template))
    return Release(next(same, live["spec"]["template"]), waits=True)


def template_record(state: ClusterState, release: Release) -> Mapping[str, str] | None:
    """What the status keeps of the StatefulSet, in case somebody deletes it. Pods cannot tell: they
    may go with it, and an admission webhook may have changed their images.
    """
    live = _stateful_set(state)
    if live is None:
        return state.status.get("template")
    written_hash = _annotations(live).get(names.TEMPLATE_HASH_ANNOTATION)
    return {
        "sidecarImage": _image_of(live),
        "hash": written_hash or template_hash(release.template),
    }


def _as_recorded(state: ClusterState, secret: str) -> Release | None:
    """The pods of a deleted StatefulSet whose turn had not come; None if no other image waits."""
    record = state.status.get("template") or {}
    former = _with_former_image(state.rendered, record.get("sidecarImage", ""))
    if former is None:
        return None
    kept = _templates(state, former, secret)
    same = (template for template in kept if template_hash(template) == record.get("hash"))
    return Release(next(same, kept[0]), waits=True)


def _templates(state: ClusterState, cluster: ClusterSpec, secret: str) -> list[dict[str, Any]]:
    """The pods of this release, then those that are not replaced for what they lack alone.

    Who names an image keeps the pods of parti 0.1. All that was added since comes here, and only
    to the others: the amounts that `sidecar.resources` leaves out, and the `secret` of members,
    unless people ask for that. Pods that a default made impossible need not be kept.
    """
    specs, name = [cluster], config_name(state)
    resources = filled(cluster.sidecar.resources)
    fills = not cluster.sidecar.names_image or exceeds_limits(cluster.sidecar.resources)
    if fills and resources != cluster.sidecar.resources:
        newest = replace(cluster.sidecar, resources=resources)
        specs.insert(0, replace(cluster, sidecar=newest))
    secrets = [secret] if cluster.tls.is_asked_for else list(dict.fromkeys([secret, ""]))
    return [pod_template(each, name, mounted) for mounted in secrets for each in specs]


def slot_marker(state: ClusterState) -> str:
    """The mark of a turn that was not seen to be over; "" without one."""
    live = _stateful_set(state)
    return "" if live is None else _annotations(live).get(names.TURN_ANNOTATION, "")


def _new_slot_marker(state: ClusterState) -> str:
    """Who wants a cluster to be the first wants to see it well, too."""
    is_canary = is_set(state.observed.labels, names.CANARY_LABEL)
    return BEGUN if is_canary or holds(state.status, ConditionType.READY) else BEGUN_UNREADY


def holds(status: Mapping[str, Any], kind: ConditionType) -> bool:
    """Whether a status says that a condition is true."""
    rows = (row for row in status.get("conditions", ()) if row.get("type") == kind)
    return any(row.get("status") == "True" for row in rows)


def _stateful_set(state: ClusterState) -> KubeObject | None:
    return state.observed.children.get(ChildKey("StatefulSet", names.stateful_set(state.ref.name)))


def _annotations(live: KubeObject) -> Mapping[str, str]:
    return live["metadata"].get("annotations") or {}


def _was_written_with(live: KubeObject, template: Mapping[str, Any]) -> bool:
    """Whether the StatefulSet was written with this template, whatever others made of it since.
    One that parti 0.1 wrote does not say so.
    """
    written_hash = _annotations(live).get(names.TEMPLATE_HASH_ANNOTATION)
    if written_hash is not None:
        return written_hash == template_hash(template)
    return not differs({"template": template}, {"template": live["spec"]["template"]})


def _has_spec_changed(state: ClusterState, live: KubeObject) -> bool:
    """Whether people have changed what pods are made of since the template was written."""
    asked = _annotations(live).get(names.ASKED_HASH_ANNOTATION)
    if asked is not None:
        return asked != pod_spec_hash(state.rendered)
    return bool(state.status.get("observedGeneration") != state.spec.generation)


def _image_of(live: KubeObject) -> str:
    marked = _annotations(live).get(names.SIDECAR_IMAGE_ANNOTATION)
    return marked or sidecar_image(live["spec"]["template"])


def _with_former_image(cluster: ClusterSpec, image: str) -> ClusterSpec | None:
    """The cluster with the sidecar that it has; None if that is not for the release to change."""
    if cluster.sidecar.names_image or image in ("", cluster.sidecar.image):
        return None
    return replace(cluster, sidecar=replace(cluster.sidecar, image=image))


def _is_over(state: ClusterState, slot: str) -> bool:
    """All pods are of the newest revision, and the cluster is as well with them as it was."""
    stateful_set = state.observed.stateful_set
    if stateful_set is None or not stateful_set.update_revision:
        return False
    updated = [pod for pod in state.desired_pods if pod.revision == stateful_set.update_revision]
    return (
        (slot == BEGUN_UNREADY or holds(state.status, ConditionType.READY))
        and len(updated) == state.want
        and "roll" not in state.status
    )
