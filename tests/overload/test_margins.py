"""The manual's range of margins before a deadline has the product's values."""

import re
from pathlib import Path

from parti import _limits
from parti_common import slot_queue
from parti_shard.origin import lanes
from parti_shard.owner import intake
from parti_sidecar.http_worker import schedule

PAGE = Path(__file__).parents[2] / "docs" / "internals" / "shared-budgets.md"


def test_the_range_of_margins_is_true():
    [stated] = re.findall(
        r"from (\d+) ms in a .* worker to (\d+) ms at the origin", PAGE.read_text()
    )
    least_ms, most_ms = _limits.REFUSAL_NOTICE_MS, lanes._LAST_MS_MAX
    assert [*map(int, stated)] == [least_ms, most_ms]
    for margin_ms in (slot_queue.NOTICE_MS, intake._REFUSE_BEFORE_MS, schedule.REPLY_MARGIN_MS):
        assert least_ms <= margin_ms <= most_ms
