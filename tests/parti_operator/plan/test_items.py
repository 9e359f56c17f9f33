"""When `spec.items` is declared to the cluster."""

import json
from dataclasses import replace
from typing import Any

import pytest

from parti_operator.actions import Action, DeclareItems
from parti_operator.observed import Observed
from parti_operator.plan import plan
from parti_operator.spec import InvalidSpecError
from parti_operator.spec.values import DeclaredItem
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.plan.observations import NOW_MS, quiet

EU, US = {"name": "eu", "weight": 3, "data": {"a": 1}}, {"name": "us"}
BOTH = DeclareItems(
    (DeclaredItem("regions", "eu", 3, '{"a": 1}'), DeclaredItem("regions", "us", 1, ""))
)


def regions(*rows: Any) -> dict[str, Any]:
    return {"items": [{"set": "regions", "names": list(rows)}]}


def passes(seen: Observed, count: int = 4, **spec: Any) -> tuple[Observed, list[Action]]:
    seen, actions = replace(seen, cluster=cluster_spec(**spec)), list[Action]()
    for _ in range(count):
        made = plan(seen, NOW_MS)
        actions += made.actions
        seen = replace(seen, status=made.status)
    return seen, actions


def test_items_are_declared_once_and_removed_with_the_field() -> None:
    seen, actions = passes(quiet(), **regions(EU, US))
    assert actions == [BOTH]
    assert passes(seen, **regions(US, EU))[1] == []
    seen, actions = passes(seen)
    assert actions == [DeclareItems(())]
    assert "items" not in seen.status


def test_items_are_declared_again_when_a_started_change_is_reverted() -> None:
    seen, _ = passes(quiet(), **regions(EU, US))
    seen, actions = passes(seen, count=1, **regions(EU))
    assert actions == []
    assert passes(seen, **regions(EU, US))[1] == [BOTH]


def test_items_are_declared_again_after_a_forced_quorum() -> None:
    seen, _ = passes(quiet(), **regions(EU, US))
    assert seen.view is not None
    forced = replace(seen, view=replace(seen.view, incarnation=1))
    assert BOTH in passes(forced, **regions(EU, US))[1]


def test_a_pause_records_nothing_as_done() -> None:
    seen, actions = passes(quiet(), paused=True, **regions(EU, US))
    assert actions == []
    assert passes(seen, **regions(EU, US))[1] == [BOTH]


@pytest.mark.parametrize(
    ("rows", "words"),
    [
        ([{"name": "eu "}], "white space"),
        ([{"name": "eu", "data": {"a": "x" * 20_000}}], "the data of 'eu'"),
        ([{"name": "eu", "data": json.loads("[" * 201 + "]" * 201)}], "limit is 200 levels"),
        ([{"name": str(number)} for number in range(1_001)], "holds 1001 items"),
    ],
)
def test_items_that_a_sidecar_would_reject_make_the_spec_invalid(
    rows: list[Any], words: str
) -> None:
    with pytest.raises(InvalidSpecError, match=words):
        cluster_spec(**regions(*rows))
