"""Choose the settings ConfigMap for the pods, and delete the unused ones. Pure.

Each revision has its own ConfigMap (see `children.config_map`), because a roll may take days and
any sidecar may restart meanwhile. A ConfigMap is kept while a pod, the template or the fallback
revision refers to it. The first one, which has no hash in its name, is never deleted.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.actions import DeleteChild
from parti_operator.children import config_hash, config_text
from parti_operator.observed import ChildKey, KubeObject
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.fallback import fallback_of

KIND = "ConfigMap"
# While the StatefulSet controller lags, it may still create pods from an earlier template. This
# many unused ConfigMaps are kept for that case; the oldest are deleted first.
UNREAD_MAX = 10


def config_name(state: ClusterState) -> str:
    """Return the name of the ConfigMap for the current settings.

    If the template already mounts these settings, keep that name: a rename would replace the pods.
    """
    first = names.config_map(state.ref.name)
    wanted = config_hash(state.rendered)
    own = names.config_map(state.ref.name, wanted)
    template = _template(state)
    if template and _hash_of(template) == wanted and _mounted(template) in (first, own):
        return _mounted(template)
    held = state.observed.children.get(ChildKey(KIND, first))
    if held is None:
        return own if template else first
    return first if _text_of(held) == config_text(state.rendered) else own


def plan_unread(state: ClusterState) -> tuple[DeleteChild, ...]:
    """Return the deletions of ConfigMaps that neither a pod nor the template uses."""
    read = {pod.config_hash for pod in state.observed.pods} | {_hash_of(_template(state))}
    if fallback := fallback_of(state):
        read.add(fallback["configHash"])
    kept = {config_name(state), *(names.config_map(state.ref.name, each) for each in ("", *read))}
    # Keep the TLS mode's ConfigMap, which pods of any earlier template may mount.
    kept.add(names.tls_mode(state.ref.name))
    unread = [
        live
        for key, live in state.observed.children.items()
        if key.kind == KIND and key.name not in kept
    ]
    if not _is_settled(state):
        unread = sorted(unread, key=_created)[: max(0, len(unread) - UNREAD_MAX)]
    return tuple(_deletion(live) for live in unread)


def _is_settled(state: ClusterState) -> bool:
    """Return whether all pods exist and the controller has processed the newest template."""
    stateful_set = state.observed.stateful_set
    if stateful_set is None or not stateful_set.update_revision:
        return False
    return len(state.observed.pods) >= max(state.want, stateful_set.replicas)


def _template(state: ClusterState) -> Mapping[str, Any]:
    """Return the StatefulSet's live pod template, or {} if there is no StatefulSet."""
    key = ChildKey("StatefulSet", names.stateful_set(state.ref.name))
    live = state.observed.children.get(key)
    template: Mapping[str, Any] = live["spec"]["template"] if live is not None else {}
    return template


def _hash_of(template: Mapping[str, Any]) -> str:
    annotations = (template.get("metadata") or {}).get("annotations") or {}
    return str(annotations.get(names.CONFIG_HASH_ANNOTATION, ""))


def _mounted(template: Mapping[str, Any]) -> str:
    for volume in template["spec"].get("volumes") or ():
        if volume["name"] == names.CONFIG_VOLUME:
            return str((volume.get("configMap") or {}).get("name", ""))
    return ""


def _text_of(config_map: KubeObject) -> str:
    return str((config_map.get("data") or {}).get(names.CONFIG_FILE, ""))


def _created(live: KubeObject) -> str:
    return str(live["metadata"].get("creationTimestamp") or "")


def _deletion(live: KubeObject) -> DeleteChild:
    metadata = live["metadata"]
    return DeleteChild(str(live["apiVersion"]), KIND, str(metadata["name"]), str(metadata["uid"]))
