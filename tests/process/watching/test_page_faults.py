"""The live page shows each fault and its member within 20 s, and none in a healthy cluster."""

import asyncio
import re
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial

import pytest
from playwright.async_api import expect

from tests.feeds.servers import running
from tests.process.watching import incident_worker
from tests.process.watching.viewer import GATEWAY, PARTITIONS, Viewer, post
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

SHOWN_WITHIN_S = 20
Cause = Callable[[], Awaitable[object]]


async def give_key(viewer: Viewer, key: str, member: str) -> None:
    client = await viewer.client()
    await viewer.parti("move", str((await client.locate(key=key)).partition), member)
    owner = viewer.cluster.status(member).member_id

    async def has_moved() -> bool:
        partition = (await client.locate(key=key)).partition
        return viewer.cluster.partitions("m1")[partition].owner == owner

    await eventually(has_moved, "the move")


async def no_worker(viewer: Viewer) -> Cause:
    def release() -> None:
        viewer.switch_on("exits")
        for name in viewer.cluster.running():
            viewer.cluster.kill(name)
        viewer.cluster.start_ended()

    await viewer.start(2, viewer.worker("messages"))
    return partial(asyncio.to_thread, release)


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
    await give_key(viewer, "one", "m2")
    viewer.keep_doing(partial(post, viewer.cluster.addresses("m1").gateway, "/docs/one"))
    await expect(viewer.page.locator("#keys td")).to_contain_text(["one", "m2", "m1"])
    return partial(asyncio.to_thread, viewer.switch_on, "fails-m2")


async def unhealthy_pod(viewer: Viewer) -> Cause:
    await viewer.start(2, viewer.worker("messages"), "--unhealthy-failover-ms", "4000")
    return partial(asyncio.to_thread, viewer.switch_on, "unhealthy-m2")


async def stalled_feed(viewer: Viewer) -> Cause:
    broker = viewer.stack.enter_context(running("redis", viewer.folder))
    await viewer.start(2, [sys.executable, incident_worker.__file__, "feed", broker.address])
    await give_key(viewer, "one", "m2")
    feed = await viewer.stack.enter_async_context(broker.source("orders", PARTITIONS))
    return partial(feed.publish, "one", b"bad")


async def failing_reminders(viewer: Viewer) -> Cause:
    store = f"sqlite:///{viewer.folder}/bills.db"
    await viewer.start(2, [sys.executable, incident_worker.__file__, "entities", store])
    await give_key(viewer, "one", "m2")
    return partial(viewer.parti, "entities", "call", "Bill", "one", "open")


# Each function starts a healthy cluster and returns the cause of its fault. Then follow the
# cluster's state, the members in red, and the beginnings of lines in the banner.
FAULTS = {
    no_worker: ("not serving", ["m1", "m2"], ["m1, m2: no partition has an", "m1, m2: no worker"]),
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
