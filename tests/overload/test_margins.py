"""The manual's table of margins before a deadline has the product's values."""

import re
from pathlib import Path

from parti import _limits
from parti_common import slot_queue
from parti_shard.origin import lanes
from parti_shard.owner import intake
from parti_sidecar.http_worker import schedule

PAGE = Path(__file__).parents[2] / "docs" / "internals" / "shared-budgets.md"


def test_the_table_of_margins_is_true():
    rows = re.findall(r"\| (\d+) ms \|[^|]*\| `(\w+)` \|", PAGE.read_text())
    modules = (_limits, slot_queue, intake, schedule, lanes)
    for module, (margin_ms, name) in zip(modules, rows, strict=True):
        assert getattr(module, name) == int(margin_ms), name
