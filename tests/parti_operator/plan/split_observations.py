"""Observations of a cluster that is asked to split."""

from dataclasses import replace
from typing import Any

from parti_operator.observed import Observed
from tests.parti_operator.plan.observations import quiet


def with_view(seen: Observed, **changes: Any) -> Observed:
    assert seen.view is not None
    return replace(seen, view=replace(seen.view, **changes))


def wanting(partitions: int, spec: dict[str, Any] | None = None, **changes: Any) -> Observed:
    """Return a cluster of 64 partitions at level 2 whose spec has just changed."""
    seen = quiet(spec={"partitions": partitions, **(spec or {})}, **changes)
    return with_view(replace(seen, children=quiet().children), level=2)
