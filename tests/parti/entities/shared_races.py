"""Tests of races that run both with Python's entities and with hosted ones."""

from __future__ import annotations

from asyncio import ensure_future, gather

import pytest

import parti
from parti.entities.stores import Fence, StoreRefusedError
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES, Log, lines_of
from tests.parti.entities.tapped import Gate, Real, Tapped, execute
from tests.support.waiting import until

KEYS = [f"k{number}" for number in range(48)]
NO_POISON = {
    "sqlite": "CREATE TRIGGER picky BEFORE INSERT ON parti_entity WHEN new.key = 'poison' "
    "BEGIN SELECT raise(ABORT, 'picky'); END",
    "postgr": "ALTER TABLE parti_entity ADD CONSTRAINT picky CHECK (key <> 'poison')",
}


async def fence_owner(store: Tapped, key: str) -> None:
    """Take the key's partition in the store, as the next owner does while this one is frozen."""
    assert (await store.real.take("fake", [Fence(4, parti.partition_of(key, 4), 2, 7)])).tokens


async def test_an_id_outlives_its_deadline_and_its_owner(box: Sandbox) -> None:
    named = box.entity(Log, "a", call_id="~random-1", timeout=30)
    assert await named.add() == 1
    await box.advance(290)
    assert await named.add() == 1
    await box.restart()
    assert await named.add() == 1
    await box.advance(60)
    assert box.worker.entity_counts.receipt_bytes == 0
    assert await named.add() == 2


async def test_a_commit_whose_answer_is_lost_counts_once(box: Sandbox, store: Tapped) -> None:
    gate = store.hold_answer("commit", lose=True)
    unnamed = '{"call": "Log.pass_on", "args": ["b"]}'
    sent = ensure_future(box.client.send(key="a", payload=unnamed))
    await gate.reached.wait()
    gate.open.set()
    assert (await sent).payload == b'{"ok":null}'
    await box.advance()
    assert await lines_of(box, ["b"]) == [["x"]]


async def test_a_commit_that_arrives_late_changes_nothing(box: Sandbox, store: Tapped) -> None:
    late: list[Real] = []

    async def delayed_in_transit(real: Real) -> None:
        late.append(real)
        raise TimeoutError

    store.once["commit"] = delayed_in_transit
    assert [await box.entity(Log, "a").add(line) for line in "12"] == [1, 2]
    await late[0]()
    await box.restart()
    assert await lines_of(box, ["a"]) == [["1", "2"]]


async def test_a_scan_that_overlaps_a_deletion_does_not_run_the_reminder(
    box: Sandbox, store: Tapped
) -> None:
    log = box.entity(Log, "a")
    await box.advance()
    saved = store.hold_answer("commit")
    setting = ensure_future(log.add_later("too late", 0))
    await saved.reached.wait()
    scan = store.hold_answer("due")
    saved.open.set()
    await gather(setting, scan.reached.wait())
    await log.cancel()
    before = await log.read()
    scan.open.set()
    await log.add_later("next", 0, "next")
    await box.advance()
    assert await log.read() == [*before, "next"]


@pytest.mark.slow
async def test_a_backlog_of_reminders_runs_once_each(box: Sandbox) -> None:
    names = [f"{number:02}" for number in range(30)]
    await gather(*(box.entity(Log, key).add_later(n, 60, n) for key in KEYS for n in names))
    await box.restart(after=3600)
    await box.worker.settle(100)
    assert [sorted(lines) for lines in await lines_of(box, KEYS)] == [names] * len(KEYS)


async def test_calls_that_wait_for_loading_keep_their_order(box: Sandbox, store: Tapped) -> None:
    gate = store.hold_answer("load")
    first = gather(*(box.entity(Log, "a").add(key) for key in KEYS[:24]))
    await gate.reached.wait()
    later = gather(*(box.entity(Log, "a").add(key) for key in KEYS[24:]))
    await until(lambda: box.sidecar.running_count == len(KEYS))
    gate.open.set()
    await gather(first, later)
    assert await lines_of(box, ["a"]) == [KEYS]


async def test_changes_of_one_reminder_share_a_commit(box: Sandbox, store: Tapped) -> None:
    log, gate = box.entity(Log, "a"), store.hold_call("commit")
    first = ensure_future(log.add("0"))
    await gate.reached.wait()
    changes = log.add_later("1", 5, "add"), log.cancel(), log.add_later("2", 5, "add")
    rest = gather(*changes, log.add_slowly("g"))
    await GATES["g"].reached.wait()
    GATES["g"].open.set()
    gate.open.set()
    await gather(first, rest)
    assert len(store.calls["commit"]) == 2
    await box.advance(5)
    assert await log.read() == ["0", "g", "2"]


async def test_a_row_that_the_database_refuses_fails_alone(box: Sandbox, url: str) -> None:
    await execute(url, NO_POISON[url[:6]])
    calls = [box.entity(Log, key).add() for key in [*KEYS, "poison", *KEYS]]
    failed = [one for one in await gather(*calls, return_exceptions=True) if one not in {1, 2}]
    assert list(map(type, failed)) == [parti.HandlerFailed]
    assert "picky" in str(failed)
    assert await lines_of(box, ["poison", *KEYS]) == [[], *[["x", "x"]] * len(KEYS)]


async def test_a_turn_that_built_on_a_refused_turn_runs_again(box: Sandbox, store: Tapped) -> None:
    log, gate = box.entity(Log, "a"), Gate()

    async def refused(_: Real) -> None:
        await gate.pass_through()
        raise StoreRefusedError("picky")

    assert await log.add("saved") == 1
    store.once["commit"] = refused
    first = ensure_future(log.add("refused"))
    await gate.reached.wait()
    second = ensure_future(log.add_slowly("later"))
    await GATES["later"].reached.wait()
    GATES["later"].open.set()
    # A write of another partition makes the next commit happen, whatever becomes of this one.
    other = next(k for k in KEYS if box.sidecar.partition_of(k) != box.sidecar.partition_of("a"))
    beside = ensure_future(box.entity(Log, other).add_slowly("beside"))
    await GATES["beside"].reached.wait()
    GATES["beside"].open.set()
    await lines_of(box, ["b"])  # both turns have ended before this answer arrives
    retaking = store.hold_call("take")  # until then, the fence accepts another commit
    gate.open.set()
    with pytest.raises(parti.HandlerFailed, match="picky"):
        await first
    await gather(beside, retaking.reached.wait())
    retaking.open.set()
    await second
    assert await log.read() == ["saved", "later"]


async def test_a_tell_that_the_database_refuses_is_postponed(box: Sandbox, url: str) -> None:
    await execute(url, NO_POISON[url[:6]])
    await box.entity(Log, "a").pass_on("poison")
    await until(lambda: box.worker.entity_counts.due_failures)
    await box.advance()
    assert box.worker.entity_counts.due_failures == 1


async def test_a_move_waits_only_for_the_turn_that_runs(box: Sandbox) -> None:
    log, lines = box.entity(Log, "a"), [str(number) for number in range(50)]
    calls = gather(log.add_slowly("g"), *map(log.add, lines))
    await GATES["g"].reached.wait()
    await until(lambda: box.sidecar.running_count == 51)
    partition = box.sidecar.partition_of("a")
    revoking = ensure_future(box.sidecar.revoke(partition))
    await until(lambda: partition not in box.worker.partitions)
    GATES["g"].open.set()
    await revoking
    assert box.sidecar.parked_count == 50
    await box.sidecar.assign(partition)
    await calls
    assert await log.read() == ["g", *lines]


async def test_a_former_owner_saves_and_answers_nothing(box: Sandbox, store: Tapped) -> None:
    await fence_owner(store, "a")
    call = ensure_future(box.entity(Log, "a").add())
    await until(lambda: box.worker.counts.given_back)
    assert not call.done()
    assert await store.keys("Log") == []
    await box.move("a")
    assert await call == 1


async def test_a_commit_with_a_lost_answer_at_a_fenced_owner_is_unknown(
    box: Sandbox, store: Tapped
) -> None:
    gate = store.hold_answer("commit", lose=True)
    sent = ensure_future(
        box.client.send(key="a", payload='{"call": "Log.add", "id": 7}', timeout=10)
    )
    await gate.reached.wait()
    await fence_owner(store, "a")
    gate.open.set()
    (reply,) = await gather(sent, return_exceptions=True)
    assert not isinstance(reply, parti.NotExecuted), "the turn was saved"
    assert reply.payload.startswith(b'{"unknown":')
    await box.move("a")
    assert await box.entity(Log, "a", call_id="7").add() == 1


async def test_no_answer_reveals_unsaved_state(box: Sandbox, store: Tapped) -> None:
    named, gate = box.entity(Log, "a", call_id="1"), store.hold_call("commit")
    calls = [ensure_future(named.add())]
    await gate.reached.wait()
    calls += [ensure_future(named.read()), ensure_future(named.add())]
    await until(lambda: box.worker.entity_counts.repeats)
    await lines_of(box, ["b"])  # this answer would arrive after theirs
    assert not any(call.done() for call in calls)
    gate.open.set()
    assert await gather(*calls) == [1, ["x"], 1]


@pytest.mark.slow
async def test_splits_keep_state_receipts_reminders_and_tells(box: Sandbox) -> None:
    async def call_all() -> None:
        named = [box.entity(Log, key, call_id="once") for key in KEYS]
        assert await gather(*(log.add("first") for log in named)) == [1] * len(KEYS)
        await gather(*(log.add_later("last", 100) for log in named))
        await gather(*(box.entity(Log, KEYS[at - 1]).pass_on(key) for at, key in enumerate(KEYS)))

    await call_all()
    await box.sidecar.split(12, only=[1, 2])
    await call_all()
    await gather(box.sidecar.split(12), call_all())
    await box.sidecar.split(24)
    await call_all()
    await box.advance()
    await box.advance(100)
    assert await lines_of(box, KEYS) == [["first", *"xxxx", "last"]] * len(KEYS)
