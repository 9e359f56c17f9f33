"""An erasure deletes a long backlog in several commits, and none of its tells runs."""

import pytest

from parti import RetryAfter
from parti.entities import _limits as limits
from tests.parti.entities.databases import on_both
from tests.parti.entities.tells.post import ATTEMPTS, FAULTS, Post, numbered, stored
from tests.parti_host.inspection_helpers import run

pytestmark = pytest.mark.slow_cases
BATCH = 3


@pytest.fixture(autouse=True)
async def _backlog(box, monkeypatch):
    """Let three senders' tells and a reminder wait for "b", and save one batch per commit."""
    FAULTS["0"] = RetryAfter(100)
    for sender in "xyz":
        await box.entity(Post, sender).send("b", *numbered(5))
    await box.entity(Post, "b").plan("0")
    await box.advance()
    FAULTS.clear()
    ATTEMPTS.clear()
    monkeypatch.setattr(limits, "ERASED_PER_COMMIT", BATCH)
    monkeypatch.setattr(limits, "COMMIT_BYTES_TARGET", BATCH * limits.ROW_BYTES)


async def erase(box, by="turn"):
    if by == "turn":
        await box.entity(Post, "b").receive("erase")
    elif by == "tell":
        await box.entity(Post, "w").send("b", "erase")
        await box.advance()
    else:
        assert "erased" in (await run(box, "delete", "Post", "b", "--erase")).stdout


def lose_the_partition_after_the_list(store):
    """Reject the commit that follows the erasure's own, as after a takeover."""

    async def until_listed(real):
        saved = await real()
        listed = any(row.name == "~!erased" for row in await stored(store))
        store.once["commit"] = reject if listed else until_listed
        return saved

    async def reject(_):
        return frozenset()

    store.once["commit"] = until_listed


@on_both
@pytest.mark.parametrize("by", ["turn", "tell", "command"])
async def test_no_commit_deletes_more_than_a_batch(box, store, by):
    store.calls.clear()
    await erase(box, by)
    assert await stored(store) == []
    changed = [sum(len(x.due) for x in writes) for (writes,) in store.calls["commit"]]
    assert max(changed) <= BATCH + 2, "the list and the erasing tell are additional"
    await box.entity(Post, "x").send("b", "later")
    await box.advance(100)
    assert await box.entity(Post, "b").read() == ["later"]


@on_both
@pytest.mark.parametrize("by", ["turn", "tell", "command"])
async def test_the_next_owner_finishes_an_erasure_before_it_runs_a_tell(box, store, by):
    lose_the_partition_after_the_list(store)
    await erase(box, by)
    await box.restart(after=100)  # so that the erased tells are due
    await box.entity(Post, "x").send("b", "later")
    await box.entity(Post, "b").plan("reminder")
    await box.advance()
    assert not store.once, "no commit was rejected"
    assert sorted(await box.entity(Post, "b").read()) == ["later", "reminder"]
    assert not {letter for letter, _ in ATTEMPTS} & {*numbered(5)}
    assert await stored(store) == []


async def test_the_list_outlasts_repairs_until_its_tells_are_deleted(box, store):
    lose_the_partition_after_the_list(store)
    poll = store.hold_call("due")
    await erase(box)
    assert "would then stay" in (await run(box, "cancel-reminder", "Post", "b", "~!erased")).stderr
    await run(box, "cancel-tells", "Post", "b")
    assert [row.name for row in await stored(store)] == ["~!erased"]
    poll.open.set()
    await box.advance()
    assert await stored(store) == []
