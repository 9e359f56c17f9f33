"""Changes by admission webhooks are tolerated, and edits by other managers are repaired."""

import json
from collections.abc import Callable
from copy import deepcopy
from typing import Any

import pytest

from parti_operator.children import must_be_written, stateful_set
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

WANTED = stateful_set(samples.full(), 3)
# The keys that identify the items of these lists; any other list has a single owner.
_KEYS = {
    **dict.fromkeys(("containers", "initContainers", "env", "volumes"), ("name",)),
    "volumeMounts": ("mountPath",),
    "ports": ("containerPort", "port"),
}


def admitted() -> dict[str, Any]:
    """Return the StatefulSet after a webhook rewrote images and added env, volume and selectors."""
    live: dict[str, Any] = deepcopy(stored(WANTED))
    pod = live["spec"]["template"]["spec"]
    for container in (*pod["containers"], *pod["initContainers"]):
        container["image"] = f"mirror.example/{container['image']}"
        container.setdefault("env", []).insert(0, {"name": "PROXY", "value": "proxy:3128"})
    pod["volumes"].append({"name": "certificates", "emptyDir": {}})
    pod["tolerations"].append({"key": "pool", "operator": "Exists"})
    pod["nodeSelector"]["pool"] = "shared"
    return live


def by_hand(live: dict[str, Any], path: Path, edit: Callable[[Any, Any], None]) -> dict[str, Any]:
    """Return `live` after a manual edit, with the managedFields that the API server would record.

    Removing a field gives no ownership, except of a list that is owned as a whole.
    """
    found = edited(live, path, edit)
    steps: list[str] = []
    is_whole = False
    for depth, step in enumerate(path):
        if isinstance(step, str):
            steps.append(f"f:{step}")
        elif (keys := _KEYS.get(str(path[depth - 1]))) is None:
            is_whole = True
            break
        elif edit is change or depth < len(path) - 1:
            item = look_up(found, path[: depth + 1])
            steps.append(f"k:{json.dumps({key: item[key] for key in keys if key in item})}")
    if edit is change or is_whole:
        fields: dict[str, Any] = {}
        for name in reversed(steps):
            fields = {name: fields}
        found["metadata"]["managedFields"] = [{"manager": "kubectl-edit", "fieldsV1": fields}]
    return found


def test_webhook_changes_are_tolerated() -> None:
    assert not must_be_written(WANTED, admitted())


def test_webhook_changes_are_tolerated_only_while_the_spec_hash_matches() -> None:
    assert must_be_written(stateful_set(samples.full(), 4), admitted())


@pytest.mark.slow_cases
@pytest.mark.parametrize("edit", [change, remove])
@pytest.mark.parametrize("wanted", OBJECTS, ids=IDS)
def test_every_edit_is_detected(wanted: dict[str, Any], edit: Callable[[Any, Any], None]) -> None:
    live = stored(wanted)
    for path in paths(wanted):
        if path[0] not in ("spec", "data") or len(path) == 1 or not reaches(live, path):
            continue
        if edit is remove or not isinstance(look_up(live, path), dict | list):
            assert must_be_written(wanted, by_hand(live, path, edit)), path


def test_edits_are_detected_alongside_webhook_changes() -> None:
    pod: Path = ("spec", "template", "spec")
    first: Path = (*pod, "containers", 0)
    for path in ((*first, "image"), (*first, "env", 0, "value"), (*pod, "nodeSelector", "pool")):
        assert must_be_written(WANTED, by_hand(admitted(), path, change)), path
    for path in ((*first, "env", 1), (*pod, "containers", 1), (*first, "image")):
        assert must_be_written(WANTED, by_hand(admitted(), path, remove)), path


def test_replicas_and_labels_are_repaired_without_a_recorded_manager() -> None:
    for path in (("spec", "replicas"), ("metadata", "labels", "app.kubernetes.io/name")):
        assert must_be_written(WANTED, edited(admitted(), path, change)), path
