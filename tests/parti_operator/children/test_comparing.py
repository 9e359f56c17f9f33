"""A stored object matches the desired one, and any edit of a desired field is detected."""

from copy import deepcopy
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parti_operator.children import children, differs
from tests.parti_operator import samples
from tests.parti_operator.children.object_edits import (
    IDS,
    OBJECTS,
    Path,
    change,
    edited,
    look_up,
    paths,
    reaches,
    remove,
)
from tests.parti_operator.children.stored import stored
from tests.parti_operator.defaults import TEMPLATE, cluster_spec


@pytest.mark.parametrize("wanted", OBJECTS, ids=IDS)
def test_a_stored_object_matches_the_desired_one(wanted: dict[str, Any]) -> None:
    assert not differs(wanted, stored(wanted))


@pytest.mark.parametrize("wanted", OBJECTS, ids=IDS)
def test_every_change_of_a_desired_field_is_detected(wanted: dict[str, Any]) -> None:
    live = stored(wanted)
    for path in paths(wanted):
        if reaches(live, path):
            assert differs(wanted, edited(live, path, change)), path


@pytest.mark.parametrize("wanted", OBJECTS, ids=IDS)
def test_every_removal_of_a_desired_field_is_detected(wanted: dict[str, Any]) -> None:
    live = stored(wanted)
    for path in paths(wanted):
        if reaches(live, path):
            assert differs(wanted, edited(live, path, remove)), path


@pytest.mark.parametrize("wanted", OBJECTS, ids=IDS)
def test_every_addition_to_a_desired_list_is_detected(wanted: dict[str, Any]) -> None:
    live = stored(wanted)
    for path in paths(wanted):
        if reaches(live, path) and isinstance(look_up(live, path), list):
            grown = edited(live, path, lambda parent, step: parent[step].append({"name": "x"}))
            assert differs(wanted, grown), path


@pytest.mark.parametrize(
    ("kind", "path"),
    [
        ("Service", ("spec", "selector")),
        ("StatefulSet", ("spec", "selector", "matchLabels")),
        ("StatefulSet", ("spec", "template", "spec", "nodeSelector")),
        ("PodDisruptionBudget", ("spec", "selector")),
        ("NetworkPolicy", ("spec", "podSelector")),
    ],
)
def test_an_addition_to_a_selector_is_detected(kind: str, path: Path) -> None:
    wanted = next(one for one in children(samples.full(), replicas=3) if one["kind"] == kind)
    live = edited(stored(wanted), path, lambda parent, step: parent[step].update(more={"a": "b"}))
    assert differs(wanted, live)


def test_additions_without_a_manager_are_ignored_outside_selectors() -> None:
    wanted = children(samples.full(), replicas=3)[-1]
    live = stored(wanted)
    live["metadata"]["labels"]["theirs"] = "x"
    live["metadata"]["annotations"]["theirs"] = "x"
    live["metadata"]["finalizers"] = ["theirs"]
    live["spec"]["template"]["spec"]["hostPID"] = True
    assert not differs(wanted, live)


ODD_FIELDS: list[dict[str, Any]] = [
    {"hostNetwork": False, "volumes": [], "nodeSelector": {}},
    {"tolerations": None, "shareProcessNamespace": False},
    {"containers": [{"name": "a", "image": "a", "env": [], "tty": False, "ports": []}]},
    {"containers": [{"name": "a", "image": "a", "env": [{"name": "E", "value": ""}]}]},
    {"containers": [{"name": "a", "image": "a", "resources": {"limits": {}}}]},
    {"containers": [{"name": "a", "image": "a", "resources": {"requests": {"cpu": 0.25}}}]},
    {"containers": [{"name": "a", "image": "a", "resources": {"requests": {"cpu": "1000m"}}}]},
    {"containers": [{"name": "a", "image": "a", "livenessProbe": {"timeoutSeconds": 0}}]},
    {"volumes": [{"name": "v", "emptyDir": {"sizeLimit": "1024Mi"}}]},
    {"tolerations": [{"key": "k", "tolerationSeconds": 0}]},
]


@pytest.mark.parametrize("fields", ODD_FIELDS, ids=str)
def test_values_that_the_api_server_normalizes_still_match(fields: dict[str, Any]) -> None:
    cluster = cluster_spec(template={"spec": {**TEMPLATE["spec"], **fields}})
    wanted = children(cluster, replicas=3)[-1]
    assert not differs(wanted, stored(wanted))


@pytest.mark.parametrize(
    ("fields", "edit"),
    [
        # A desired zero value that was changed.
        ({"hostNetwork": False}, {"hostNetwork": True}),
        ({"nodeSelector": {}}, {"nodeSelector": {"a": "b"}}),
        ({"volumes": [{"name": "v", "emptyDir": {}}]}, {"volumes": [{"name": "v"}]}),
        ({"tolerations": []}, {"tolerations": [{"operator": "Exists"}]}),
        # A desired zero value that differs from absent, and was removed.
        ({"shareProcessNamespace": False}, {"shareProcessNamespace": None}),
    ],
    ids=str,
)
def test_a_desired_zero_value_is_compared_like_any_other(
    fields: dict[str, Any], edit: dict[str, Any]
) -> None:
    cluster = cluster_spec(template={"spec": {**TEMPLATE["spec"], **fields}})
    wanted = children(cluster, replicas=3)[-1]
    live = stored(wanted)
    for name, value in edit.items():
        if name == "volumes":
            live["spec"]["template"]["spec"][name][:1] = value
        else:
            live["spec"]["template"]["spec"][name] = value
    assert differs(wanted, live)


def test_true_is_not_one_and_text_is_not_a_number() -> None:
    assert differs({"a": True}, {"a": 1})
    assert differs({"a": 1}, {"a": True})
    assert differs({"a": "1"}, {"a": 1})
    assert differs({"limits": {"cpu": 1}}, {"limits": {"cpu": "2"}})
    assert not differs({"limits": {"cpu": 1}}, {"limits": {"cpu": "1000m"}})
    assert differs({"value": "1000m"}, {"value": "1"}), "no quantity outside of resources"
    assert differs({"args": ["1000m"]}, {"args": ["1"]})


def test_a_desired_null_matches_any_value() -> None:
    assert not differs({"a": None}, {})
    assert not differs({"a": None}, {"a": 1})


def test_values_of_different_types_differ() -> None:
    for one, another in (({}, []), ([1], {"0": 1}), ("ab", ["a", "b"]), ([1], "1")):
        assert differs({"a": one}, {"a": another})


KEYS = st.sampled_from(["name", "env", "labels", "spec", "replicas", "hostNetwork"])
VALUES = st.recursive(
    st.one_of(st.integers(1, 9), st.text(min_size=1, max_size=3), st.just(value=True)),
    lambda inner: st.one_of(
        st.lists(inner, min_size=1, max_size=3),
        st.dictionaries(KEYS, inner, min_size=1, max_size=3),
    ),
    max_leaves=12,
)
TREES = st.dictionaries(KEYS, VALUES, min_size=1, max_size=3)


@pytest.mark.slow
@given(TREES)
def test_any_object_matches_itself(tree: dict[str, Any]) -> None:
    assert not differs(tree, deepcopy(tree))


@pytest.mark.slow
@given(TREES, st.data())
def test_any_object_tolerates_additions_but_not_changes(
    tree: dict[str, Any], data: st.DataObject
) -> None:
    path = data.draw(st.sampled_from(list(paths(tree))))
    more = deepcopy(tree)
    for at in [(), *paths(tree)]:
        inner = look_up(more, at)
        if isinstance(inner, dict):
            inner["added"] = {"by": "another client"}
    assert not differs(tree, more)
    assert differs(tree, edited(more, path, change))
    assert differs(tree, edited(more, path, remove))
