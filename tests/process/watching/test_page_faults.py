"""The live page shows each fault and its member within 20 s, and none in a healthy cluster.

Neither a move nor a restart clears a fault that remains.
"""

import asyncio
import re
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial

import pytest
from playwright.async_api import expect

from parti import Outgoing, partition_of
from tests.feeds.servers import running
from tests.process.watching import incident_worker
from tests.process.watching.viewer import GATEWAY, PARTITIONS, PATIENT, Viewer, post

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

SHOWN_WITHIN_S = 20
STILL_SHOWN_AFTER_S = 5
Cause = Callable[[], Awaitable[object]]


async def no_worker(viewer: Viewer) -> Cause:
    def release() -> None:
        viewer.switch_on("exits")
        for name in viewer.cluster.running():
            viewer.cluster.kill(name)
        viewer.cluster.start_ended()

    await viewer.start(2, viewer.worker("messages"))
    return partial(asyncio.to_thread, release)


async def first_workers_exit(viewer: Viewer) -> Cause:
    """Until the first message, such a cluster cannot be told from one that serves its store."""
    viewer.switch_on("exits")
    options = {"partitions": PARTITIONS, "sidecar_arguments": PATIENT}
    await asyncio.to_thread(viewer.cluster.up, 2, worker=viewer.worker("messages"), **options)
    await viewer.open("m1")
    client = await viewer.client()
    await client.kv.put("a", b"b")
    assert await viewer.next_event("problems") == [""]

    async def send() -> None:
        viewer.keep_doing(lambda: client.send_many([Outgoing(key="one")], timeout=0.5))

    return send


async def restart_without_worker(viewer: Viewer) -> Cause:
    await viewer.start(2, viewer.worker("messages"))
    viewer.switch_on("exits")
    return partial(asyncio.to_thread, viewer.cluster.restart, "m2")


async def lost_majority(viewer: Viewer) -> Cause:
    await viewer.start(3, viewer.worker("messages"))
    await expect(viewer.page.locator("#members")).not_to_contain_text("learner")
    return lambda: asyncio.gather(
        *(asyncio.to_thread(viewer.cluster.kill, x) for x in ("m2", "m3"))
    )


async def failing_handler(viewer: Viewer) -> Cause:
    await viewer.start(2, viewer.worker("messages"))
    await viewer.keep_sending()
    return partial(asyncio.to_thread, viewer.switch_on, "fails-m2")


async def failing_server(viewer: Viewer) -> Cause:
    await viewer.start(2, viewer.worker("server"), *GATEWAY)
    await viewer.give_key("one", "m2")
    viewer.keep_doing(partial(post, viewer.cluster.addresses("m1").gateway, "/docs/one"))
    await expect(viewer.page.locator("#keys td")).to_contain_text(["one", "m2", "m1"])
    return partial(asyncio.to_thread, viewer.switch_on, "fails-m2")


async def unhealthy_pod(viewer: Viewer) -> Cause:
    await viewer.start(2, viewer.worker("messages"), "--unhealthy-failover-ms", "8000")
    return partial(asyncio.to_thread, viewer.switch_on, "unhealthy-m2")


async def stalled_feed(viewer: Viewer) -> Cause:
    broker = viewer.stack.enter_context(running("redis", viewer.folder))
    await viewer.start(2, [sys.executable, incident_worker.__file__, "feed", broker.address])
    await viewer.give_key("one", "m2")
    feed = await viewer.stack.enter_async_context(broker.source("orders", PARTITIONS))
    return partial(feed.publish, "one", b"bad")


async def failing_reminders(viewer: Viewer) -> Cause:
    await viewer.start(2, viewer.worker("bills"))
    await viewer.give_key("one", "m2")
    return partial(viewer.parti, "entities", "call", "Bill", "shop", "open", "0", "one")


# Each function starts a healthy cluster and returns the cause of its fault. Then follow the
# cluster's state, the members in red, and the beginnings of lines in the banner.
FAULTS = {
    no_worker: ("not serving", ["m1", "m2"], ["m1, m2: no partition has an", "m1, m2: no worker"]),
    first_workers_exit: ("not serving", ["m1"], ["m1: no partition has an", "m1: no worker"]),
    restart_without_worker: ("degraded", ["m2"], ["m2: no worker"]),
    lost_majority: ("no leader", ["m1", "m2", "m3"], ["m2, m3: no answer", "m1: no leader"]),
    failing_handler: ("degraded", ["m2"], ["m2: over 1 % of the calls fail"]),
    failing_server: ("degraded", ["m2"], ["m2: over 1 % of the calls fail"]),
    unhealthy_pod: ("degraded", ["m2"], ["m2: it is unhealthy"]),
    stalled_feed: ("degraded", ["m2"], ["m2: feed orders is stalled"]),
    failing_reminders: ("degraded", ["m2"], ["m2: reminders or tells of Bill keep failing"]),
}


@pytest.mark.parametrize("prepare", FAULTS, ids=lambda prepare: prepare.__name__)
async def test_a_fault_and_its_member_are_shown(viewer: Viewer, prepare, pictures) -> None:
    (state, members, lines), page = FAULTS[prepare], viewer.page
    cause = await prepare(viewer)
    await expect(page.locator("#state")).to_have_text("ready")
    await expect(page.locator("#problems")).to_be_hidden()
    await cause()  # which may start processes, and so take long on a busy machine
    deadline = time.monotonic() + SHOWN_WITHIN_S

    def left_ms() -> float:
        return max(1, 1000 * (deadline - time.monotonic()))

    for line in lines:
        shown = page.locator("#problems p", has_text=re.compile(f"^{re.escape(line)}"))
        await expect(shown).to_be_visible(timeout=left_ms())
    await expect(page.locator("#state")).to_have_text(state, timeout=left_ms())
    red = page.locator("#members tr:has(.badge.bad) td:first-child")
    await expect(red).to_have_text(members, timeout=left_ms())
    await page.screenshot(path=pictures / f"{prepare.__name__}.png", full_page=True)
    for output in await asyncio.gather(viewer.parti("members"), viewer.parti("top")):
        assert all(f"\n{line}" in output for line in lines), output
    for change in (move, restart):
        await change(viewer, prepare)
        banner, shown = await viewer.shown_after(STILL_SHOWN_AFTER_S, "problems", "state")
        missing = [line for line in lines if line.partition(": ")[2] not in banner]
        assert (missing, shown) == ([], state), f"after the {change.__name__}: {banner}"


async def move(viewer: Viewer, fault) -> None:
    """Move the fault's key to m1. A fault of m2 itself would end with its traffic, so it stays."""
    if fault in (stalled_feed, failing_reminders):
        await viewer.give_key("one", "m1")
    elif fault is not lost_majority:  # nothing moves without a leader
        other = (partition_of("one", PARTITIONS) + 1) % PARTITIONS
        target = (
            "m2"
            if viewer.cluster.partitions("m1")[other].owner == viewer.cluster.status("m1").member_id
            else "m1"
        )
        await viewer.parti("move", str(other), target)


async def restart(viewer: Viewer, fault) -> None:
    """Restart the member that now reports the fault."""
    if fault is lost_majority:
        await asyncio.to_thread(viewer.cluster.kill, "m1")
        await asyncio.to_thread(viewer.cluster.start, ["m1"])
        await expect(viewer.page.locator("#status")).to_have_text("live")
    else:
        is_at_m1 = fault in (stalled_feed, failing_reminders, first_workers_exit)
        await asyncio.to_thread(viewer.cluster.restart, "m1" if is_at_m1 else "m2")
    if fault in (failing_handler, failing_server):  # no call fails until m2 gets some again
        await viewer.give_key("one", "m2")


async def test_a_healthy_cluster_shows_no_problem_during_a_drain(viewer: Viewer) -> None:
    """The drained member serves the page, and its own state is not the cluster's."""
    await viewer.start(2, viewer.worker("messages"))
    await viewer.keep_sending()
    await expect(viewer.page.locator("#partitions tbody tr")).to_have_count(PARTITIONS)
    await viewer.parti("drain", "m1", "--no-wait")
    for _ in range(5):
        assert await viewer.next_event("problems", "state") == ["", "ready"]
    await expect(viewer.page.locator("#summary")).to_contain_text("m1: draining")
    assert (await viewer.document("top"))["problems"] == []
