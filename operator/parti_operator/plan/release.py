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
    asked_hash,
    differs,
    pod_template,
    sidecar_image,
    template_hash,
    tls_secret_of,
)
from parti_operator.names import ConditionType
from parti_operator.observed import ChildKey, KubeObject
from parti_operator.plan.cluster_state import Look, is_set
from parti_operator.plan.config_maps import config_name
from parti_operator.plan.encryption import NOTHING, Encryption
from parti_operator.spec import ClusterSpec
from parti_operator.spec.sidecar_resources import exceeds_limits, filled

BEGUN: Final = "begun"
BEGUN_ILL: Final = "begun-ill"  # when it was not ready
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
    turn: str = ""  # as it is marked, until it is over
    marks: Mapping[str, str] | None = None  # of a template that stays although others are asked for

    @property
    def begun(self) -> bool:
        return bool(self.turn)


def plan_release(look: Look, encryption: Encryption = NOTHING) -> Release:
    """One look at the pod template. A cluster that has not begun has nothing to lose: it gets the
    newest one at once.
    """
    live = _stateful_set(look)
    if live is not None and encryption.pods_stay and tls_secret_of(live) == encryption.secret:
        marks = {key: text for key, text in _annotations(live).items() if key in _MARKS}
        return Release(live["spec"]["template"], turn=turn_begun(look), marks=marks)
    secret = encryption.secret
    newest, *as_good = _templates(look, look.rendered, secret)
    if not look.exists:
        return Release(newest)
    if live is None:
        return _as_recorded(look, secret) or Release(newest)
    turn = turn_begun(look)
    for template in (newest, *as_good):
        if _is_made_as(live, template):
            return Release(template, turn="" if _is_over(look, turn) else turn)
    if turn:
        return Release(newest, turn=turn)
    former = _with_former_image(look.rendered, _image_of(live))
    kept = _templates(look, former or look.rendered, secret)
    if _was_asked_otherwise(look, live):
        return Release(kept[0], waits=former is not None)
    if look.observed.turn.granted:
        return Release(newest, turn=_new_turn(look))
    same = (template for template in kept if _is_made_as(live, template))
    return Release(next(same, live["spec"]["template"]), waits=True)


def template_record(look: Look, release: Release) -> Mapping[str, str] | None:
    """What the status keeps of the StatefulSet, in case somebody deletes it. Pods cannot tell: they
    may go with it, and an admission webhook may have changed their images.
    """
    live = _stateful_set(look)
    if live is None:
        return look.status.get("template")
    made_as = _annotations(live).get(names.TEMPLATE_HASH_ANNOTATION)
    return {"sidecarImage": _image_of(live), "hash": made_as or template_hash(release.template)}


def _as_recorded(look: Look, secret: str) -> Release | None:
    """The pods of a deleted StatefulSet whose turn had not come; None if no other image waits."""
    record = look.status.get("template") or {}
    former = _with_former_image(look.rendered, record.get("sidecarImage", ""))
    if former is None:
        return None
    kept = _templates(look, former, secret)
    same = (template for template in kept if template_hash(template) == record.get("hash"))
    return Release(next(same, kept[0]), waits=True)


def _templates(look: Look, cluster: ClusterSpec, secret: str) -> list[dict[str, Any]]:
    """The pods of this release, then those that are not replaced for what they lack alone.

    Who names an image keeps the pods of parti 0.1. All that was added since comes here, and only
    to the others: the amounts that `sidecar.resources` leaves out, and the `secret` of members,
    unless people ask for that. Pods that a default made impossible need not be kept.
    """
    specs, name = [cluster], config_name(look)
    resources = filled(cluster.sidecar.resources)
    fills = not cluster.sidecar.names_image or exceeds_limits(cluster.sidecar.resources)
    if fills and resources != cluster.sidecar.resources:
        newest = replace(cluster.sidecar, resources=resources)
        specs.insert(0, replace(cluster, sidecar=newest))
    secrets = [secret] if cluster.tls.is_asked_for else list(dict.fromkeys([secret, ""]))
    return [pod_template(each, name, mounted) for mounted in secrets for each in specs]


def turn_begun(look: Look) -> str:
    """The mark of a turn that was not seen to be over; "" without one."""
    live = _stateful_set(look)
    return "" if live is None else _annotations(live).get(names.TURN_ANNOTATION, "")


def _new_turn(look: Look) -> str:
    """Who wants a cluster to be the first wants to see it well, too."""
    is_canary = is_set(look.observed.labels, names.CANARY_LABEL)
    return BEGUN if is_canary or holds(look.status, ConditionType.READY) else BEGUN_ILL


def holds(status: Mapping[str, Any], kind: ConditionType) -> bool:
    """Whether a status says that a condition is true."""
    rows = (row for row in status.get("conditions", ()) if row.get("type") == kind)
    return any(row.get("status") == "True" for row in rows)


def _stateful_set(look: Look) -> KubeObject | None:
    return look.observed.children.get(ChildKey("StatefulSet", names.stateful_set(look.ref.name)))


def _annotations(live: KubeObject) -> Mapping[str, str]:
    return live["metadata"].get("annotations") or {}


def _is_made_as(live: KubeObject, template: Mapping[str, Any]) -> bool:
    """Whether the StatefulSet was written with this template, whatever others made of it since.
    One that parti 0.1 wrote does not say so.
    """
    made_as = _annotations(live).get(names.TEMPLATE_HASH_ANNOTATION)
    if made_as is not None:
        return made_as == template_hash(template)
    return not differs({"template": template}, {"template": live["spec"]["template"]})


def _was_asked_otherwise(look: Look, live: KubeObject) -> bool:
    """Whether people have changed what pods are made of since the template was written."""
    asked = _annotations(live).get(names.ASKED_HASH_ANNOTATION)
    if asked is not None:
        return asked != asked_hash(look.rendered)
    return bool(look.status.get("observedGeneration") != look.spec.generation)


def _image_of(live: KubeObject) -> str:
    marked = _annotations(live).get(names.SIDECAR_IMAGE_ANNOTATION)
    return marked or sidecar_image(live["spec"]["template"])


def _with_former_image(cluster: ClusterSpec, image: str) -> ClusterSpec | None:
    """The cluster with the sidecar that it has; None if that is not for the release to change."""
    if cluster.sidecar.names_image or image in ("", cluster.sidecar.image):
        return None
    return replace(cluster, sidecar=replace(cluster.sidecar, image=image))


def _is_over(look: Look, turn: str) -> bool:
    """All pods are of the newest revision, and the cluster is as well with them as it was."""
    stateful_set = look.observed.stateful_set
    if stateful_set is None or not stateful_set.update_revision:
        return False
    updated = [pod for pod in look.desired_pods if pod.revision == stateful_set.update_revision]
    return (
        (turn == BEGUN_ILL or holds(look.status, ConditionType.READY))
        and len(updated) == look.want
        and "roll" not in look.status
    )
