"""`on_revoked` learns whether the next owner waits for it."""

import asyncio

import pytest

from parti import Worker
from tests.manual.pages import DOCS, blocks
from tests.support.waiting import until


async def handle(_message):
    pass


async def end_epoch(sidecar, how):
    """End the epoch of partition 0, whose lease has expired unless `how` is a move or a cut-off."""
    if how.startswith("expired"):
        sidecar.set_lease(-1)
    if how == "cut off":
        sidecar.cut_off(0)
        return
    moving = asyncio.create_task(sidecar.revoke(0))
    if how != "move":
        await asyncio.wait([moving], timeout=0.02)
        assert not moving.done(), "without a lease, the answer is unknown"
    if how == "expired, renewed":
        sidecar.set_lease(60_000)
    elif how == "expired, cut off":
        sidecar.cut_off(0)
    elif how == "expired, sidecar lost":
        sidecar.drop_worker()
    if "lost" in how or "cut" in how:
        moving.cancel()
    else:
        await moving


@pytest.mark.parametrize("style", ["async", "plain", "keyword with a default"])
@pytest.mark.parametrize(
    ("how", "expected"),
    [
        ("move", True),
        ("cut off", False),
        ("expired, renewed", True),
        ("expired, cut off", False),
        ("expired, sidecar lost", False),
    ],
)
@pytest.mark.slow_cases
async def test_a_handover_is_graceful_only_while_the_next_owner_waits(
    sidecar, style, how, expected
):
    seen = {}

    def plain(partition, epoch, graceful):
        seen[partition, epoch] = graceful

    async def coroutine(partition, epoch, graceful):
        plain(partition, epoch, graceful)

    def keyword(partition, epoch, *, graceful=None):
        plain(partition, epoch, graceful)

    callback = {"async": coroutine, "plain": plain}.get(style, keyword)
    async with Worker(handle, sidecar.address, on_revoked=callback):
        await sidecar.wait_started()
        await end_epoch(sidecar, how)
        await until(lambda: (0, 1) in seen)
        sidecar.set_lease(60_000)
    assert seen[0, 1] is expected


async def test_another_callback_gets_no_further_argument_and_waits_for_no_lease(sidecar):
    seen = []

    async def on_revoked(partition, _epoch, reason="its own"):
        seen.append((partition, reason))

    async with Worker(handle, sidecar.address, on_revoked=on_revoked):
        await sidecar.wait_started()
        sidecar.set_lease(-1)
        await sidecar.revoke(0)
        assert seen == [(0, "its own")]


async def test_the_manuals_callback_saves_only_in_a_graceful_handover(sidecar):
    saved = []

    async def save(*arguments):
        saved.append(arguments)

    names = {"visits": dict.fromkeys(range(sidecar.partitions), "counts"), "save": save}
    exec(next(x for x in blocks(DOCS / "build/workers.md", "python") if "graceful" in x), names)
    async with Worker(handle, sidecar.address, on_revoked=names["on_revoked"]):
        await sidecar.wait_started()
        sidecar.cut_off(0)
        await sidecar.revoke(1)
        assert (saved, 0 in names["visits"]) == ([(1, 1, "counts")], False)
