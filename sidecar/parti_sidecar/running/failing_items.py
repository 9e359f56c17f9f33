"""The items that keep failing at this member's worker, as the worker has reported them."""

from typing import Final

from parti_common.formats.items import FAILING_NAMED_MAX, FAILING_REPORT_MS
from parti_proto import app_pb2
from parti_shard.member.router import Router

KEPT_MS: Final = 5 * FAILING_REPORT_MS


def keep_report(router: Router, report: app_pb2.ReportItemsRequest, now_ms: int) -> None:
    """Keep a report for a while. Only the sets of the worker's `Hello` count, which bounds them."""
    if report.set_name in (router.worker_item_sets or ()):
        hashes = list(report.failing.name_hashes[:FAILING_NAMED_MAX])
        router.failing_items[report.set_name] = (now_ms + KEPT_MS, report.failing.count, hashes)


def failing_items(router: Router, now_ms: int) -> dict[str, app_pb2.FailingItems]:
    """Return the current reports that name an item, by set."""
    return {
        set_name: app_pb2.FailingItems(count=count, name_hashes=hashes)
        for set_name, (until_ms, count, hashes) in router.failing_items.items()
        if count and now_ms < until_ms and router.worker_attached
    }
