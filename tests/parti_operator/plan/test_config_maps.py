"""Changed settings get a new ConfigMap, and the old one stays while pods use it."""

from dataclasses import replace
from typing import Any

from parti_operator import names
from parti_operator.actions import ApplyChild, DeleteChild
from parti_operator.children import children, config_hash
from parti_operator.observed import ChildKey, Observed
from parti_operator.plan import plan
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.config_maps import UNREAD_MAX, config_name, plan_unread
from parti_operator.spec import ClusterSpec
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.plan.observations import (
    NOW_MS,
    live_children,
    planned_children,
    quiet,
    state,
    with_marks,
)

FIRST = "orders-sidecar"
OTHER: dict[str, Any] = {"timeouts": {"drain": "50s"}}
PINNED: dict[str, Any] = {"sidecar": {"image": "example/parti-sidecar:pinned"}}


def named(spec: ClusterSpec) -> str:
    return names.config_map("orders", config_hash(spec))


def after(spec: dict[str, Any], before: ClusterState) -> ClusterState:
    """Return the state with a changed spec and the children of `before`."""
    return state(spec=spec, children=live_children(before))


def applied(seen: ClusterState) -> dict[str, Any]:
    actions, _ = planned_children(seen, 3)
    made = (action.child for action in actions if isinstance(action, ApplyChild))
    return {child["kind"]: child for child in made}


def mounted(stateful_set: dict[str, Any]) -> str:
    volumes = stateful_set["spec"]["template"]["spec"]["volumes"]
    [name] = [v["configMap"]["name"] for v in volumes if v["name"] == names.CONFIG_VOLUME]
    return str(name)


def test_the_first_settings_have_the_name_that_existing_pods_mount() -> None:
    assert config_name(state(stateful_set=None)) == FIRST
    assert mounted(applied(state(stateful_set=None))["StatefulSet"]) == FIRST


def test_new_settings_do_not_change_the_config_map_of_running_pods() -> None:
    """A sidecar that restarts before its pod is replaced must read its old settings."""
    for pin in ({}, PINNED):
        made = applied(after({**pin, **OTHER}, state(spec=pin)))
        assert set(made) == {"ConfigMap", "StatefulSet"}
        name = named(cluster_spec(**OTHER))
        assert (made["ConfigMap"]["metadata"]["name"], made["ConfigMap"]["immutable"]) == (
            name,
            True,
        )
        assert mounted(made["StatefulSet"]) == name


def test_a_change_outside_the_settings_keeps_the_config_map_name() -> None:
    made = applied(after(PINNED, state()))
    assert set(made) == {"StatefulSet"}
    assert mounted(made["StatefulSet"]) == FIRST


def test_reverted_settings_get_their_previous_name() -> None:
    changed = with_later(state(), OTHER)
    assert config_name(ClusterState(replace(changed, cluster=cluster_spec()), NOW_MS)) == FIRST
    assert config_name(ClusterState(changed, NOW_MS)) == named(changed.cluster)


def test_edits_by_others_do_not_cause_a_new_config_map() -> None:
    """Edits are repaired in place, because a new name would replace every pod."""
    live = live_children(state())
    config, pods = ChildKey("ConfigMap", FIRST), ChildKey("StatefulSet", "orders")
    data = {names.CONFIG_FILE: "name: x"}
    edit = {"manager": "kubectl-edit", "fieldsV1": {"f:data": {f"f:{names.CONFIG_FILE}": {}}}}
    metadata = {**live[config]["metadata"], "managedFields": [edit]}
    edited = {**live, config: {**live[config], "metadata": metadata, "data": data}}
    assert set(applied(state(children=edited))) == {"ConfigMap"}
    assert config_name(state(children=edited)) == FIRST
    missing = {key: child for key, child in live.items() if key != config}
    assert config_name(state(children=missing)) == FIRST
    template: dict[str, Any] = {"metadata": {}, "spec": {"volumes": []}}
    strange = {**live[pods], "spec": {**live[pods]["spec"], "template": template}}
    assert config_name(state(children={**live, pods: strange})) == FIRST


# --- unused ConfigMaps


def with_later(before: ClusterState, spec: dict[str, Any]) -> Observed:
    """Return a cluster rolled to other settings, with both the new and the first ConfigMap."""
    seen = quiet(spec=spec)
    name = named(seen.cluster)
    made = children(seen.cluster, replicas=3, claim_size="1Gi", config_name=name)
    made = with_marks(made, seen.cluster)
    live = {ChildKey(child["kind"], child["metadata"]["name"]): child for child in made}
    pods = tuple(replace(pod, config_hash=config_hash(seen.cluster)) for pod in seen.pods)
    first = ChildKey("ConfigMap", FIRST)
    return replace(seen, children={**live, first: live_children(before)[first]}, pods=pods)


def with_unread(seen: Observed, count: int) -> Observed:
    children = dict(seen.children)
    for number in range(count):
        name = names.config_map("orders", f"{number:016x}")
        metadata = {"name": name, "uid": f"uid-{number}", "creationTimestamp": f"{number:04}"}
        live = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
        children[ChildKey("ConfigMap", name)] = live
    return replace(seen, children=children)


def unread(seen: Observed) -> list[str]:
    return [action.uid for action in plan_unread(ClusterState(seen, NOW_MS))]


def test_unused_config_maps_are_deleted_except_the_first() -> None:
    seen = with_unread(with_later(state(), OTHER), 1)
    assert unread(seen) == ["uid-0"]
    made = plan(seen, NOW_MS)
    assert made.actions == (
        DeleteChild("v1", "ConfigMap", names.config_map("orders", f"{0:016x}"), "uid-0"),
    )


def test_a_config_map_that_a_pod_uses_is_kept() -> None:
    seen = with_unread(with_later(state(), OTHER), 2)
    pods = (replace(seen.pods[0], config_hash=f"{1:016x}"), *seen.pods[1:])
    assert unread(replace(seen, pods=pods)) == ["uid-0"]


def test_the_config_map_of_the_live_template_is_kept() -> None:
    seen = with_later(state(), OTHER)
    waiting = replace(seen, cluster=cluster_spec(timeouts={"drain": "55s"}))
    waiting = replace(waiting, pods=tuple(replace(p, config_hash="") for p in seen.pods))
    assert unread(waiting) == []


def test_a_limited_number_of_config_maps_is_kept_while_pods_may_still_appear() -> None:
    seen = with_unread(with_later(state(), OTHER), UNREAD_MAX + 2)
    assert seen.stateful_set is not None
    behind = replace(seen, stateful_set=replace(seen.stateful_set, update_revision=""))
    assert unread(behind) == ["uid-0", "uid-1"]
    assert unread(replace(seen, pods=seen.pods[1:])) == ["uid-0", "uid-1"]
    assert len(unread(seen)) == UNREAD_MAX + 2
