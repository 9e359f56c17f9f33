"""Which failing items a worker reports, and for how long its sidecar keeps a report."""

from types import SimpleNamespace

import pytest
from xxhash import xxh3_64_intdigest

import parti
from parti import _limits
from parti._items import failing
from parti._items.runs import Job, Run
from parti_common.formats.items import FAILING_NAMED_MAX
from parti_proto import app_pb2
from parti_sidecar.running.failing_items import KEPT_MS, failing_items, keep_report


@pytest.mark.parametrize(
    ("failures", "later_ms", "count"), [(2, 0, 0), (3, 0, 1), (3, 24_999, 1), (9, 25_000, 0)]
)
def test_an_item_fails_from_its_third_failure_until_an_attempt_lasts(
    monkeypatch, failures, later_ms, count
):
    items = failing.Failing()
    monkeypatch.setattr(failing, "boottime_ms", lambda: 0)
    items.note("é", failures, pause_s=5)
    monkeypatch.setattr(failing, "boottime_ms", lambda: later_ms)
    assert list(items.current().name_hashes) == [xxh3_64_intdigest("é".encode())] * count


def test_items_beyond_the_limit_are_only_counted():
    items = failing.Failing()
    for number in range(FAILING_NAMED_MAX + 1):
        items.note(str(number), 3, 0)
    report = items.current()
    assert (report.count, len(report.name_hashes)) == (FAILING_NAMED_MAX + 1, FAILING_NAMED_MAX)


async def test_an_item_that_has_ended_is_not_reported(monkeypatch):
    monkeypatch.setattr(_limits, "ITEM_PAUSE_MS", 1)
    counts = []

    async def work(_item):
        counts.append(job.failing.current().count)
        if len(counts) <= 3:
            raise KeyError

    job = Job("s", work, parti.WorkerCounts())
    await Run(job, parti.Item("a"), 0, lambda: True).task
    assert [*counts, job.failing.current().count] == [0, 0, 0, 1, 0]


def test_a_sidecar_keeps_a_bounded_report_of_a_known_set_for_a_while():
    router = SimpleNamespace(worker_item_sets={"a"}, failing_items={}, worker_attached=True)
    many = app_pb2.FailingItems(count=999, name_hashes=range(999))
    for name in "ab":
        keep_report(router, app_pb2.ReportItemsRequest(set_name=name, failing=many), 0)
    kept = app_pb2.FailingItems(count=999, name_hashes=range(FAILING_NAMED_MAX))
    assert failing_items(router, KEPT_MS - 1) == {"a": kept}
    assert failing_items(router, KEPT_MS) == {}
    router.worker_attached = False
    assert failing_items(router, 0) == {}
