"""Resumable turns: they outlive their readers, and `parti.events` continues behind an id."""

from __future__ import annotations

import asyncio
import inspect
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

import parti
from parti._limits import CALLBACKS_MAX
from parti.entities import Cancelled
from parti.entities import _limits as limits
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES, Log
from tests.parti.entities.tapped import Tapped
from tests.support.waiting import until

RUNS: Counter[str] = Counter()
SCRIPTS: list[str] = []  # the words of each run; the last entry serves all later runs


class Chat(Log):
    async def _keep(self, words: list[str], tags: list[str], mark: str) -> None:
        RUNS["kept"] += 1
        self.lines.append(f"kept {' '.join(words)} {tags}{mark}")
        if "slow" in tags:
            await GATES["keep"].pass_through()
        if "broken" in tags:
            raise LookupError("no room")

    @parti.resumable(on_cancel=_keep)
    async def ask(self, tags: list[str], mark: str = ".") -> AsyncIterator[str]:
        """Add and yield each word of the script; a word with `@` waits at the gate of that name."""
        RUNS["begun"] += 1
        tags.append("changed by the turn")
        for word in SCRIPTS[min(RUNS["begun"], len(SCRIPTS)) - 1].split():
            if word == "fail":
                raise LookupError("no GPU")
            if word.startswith("@"):
                await GATES[word].pass_through()
            else:
                self.lines.append(word)
                yield word

    @parti.resumable
    async def count(self) -> AsyncIterator[int]:
        yield await self.add("counted")
        await GATES["@count"].pass_through()


@pytest.fixture
async def box(store: Tapped) -> AsyncIterator[Sandbox]:
    GATES.clear()
    RUNS.clear()
    SCRIPTS[:] = ["a b @g c"]
    async with Sandbox(Chat, store=store, drain_timeout=0, awake_max=0) as sandbox:
        yield sandbox


def ask(box: Sandbox, after: str | None = None, *tags: str) -> AsyncIterator[parti.Event[str]]:
    return parti.events(box.entity(Chat, "k", call_id="1").ask([*tags]), after=after)


async def leave_after_b(box: Sandbox, *tags: str) -> str:
    """Read two events and leave; return the id of the second."""
    async with aclosing(ask(box, None, *tags)) as events:
        seen = [await anext(events), await anext(events)]
    assert [event[1:] for event in seen] == [("a", True), ("b", False)]
    await until(lambda: box.sidecar.running_count == 0)
    return seen[-1].id


async def rest(events: AsyncIterator[parti.Event[str]]) -> list[tuple[str, bool]]:
    return [(event.value, event.first) async for event in events]


async def saved(box: Sandbox) -> list[str]:
    return await box.entity(Chat, "k").read()


async def test_a_reader_resumes_during_the_run(box: Sandbox) -> None:
    resuming = asyncio.create_task(rest(ask(box, await leave_after_b(box))))
    await until(lambda: box.sidecar.running_count == 1)
    GATES["@g"].open.set()
    assert await resuming == [("c", False)]
    assert (await saved(box), RUNS) == (["a", "b", "c"], {"begun": 1})


async def test_a_reader_resumes_after_a_run_that_finished_without_readers(box: Sandbox) -> None:
    last_id = await leave_after_b(box)
    assert box.worker.entity_counts.awake == 1
    GATES["@g"].open.set()
    await until(lambda: box.worker.entity_counts.awake == 0)
    await box.restart()
    assert await saved(box) == ["a", "b", "c"]
    assert await rest(ask(box, last_id)) == [("c", False)]
    assert RUNS == {"begun": 1}


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("second", "expected"),
    [
        ("a b c", [("c", False)]),
        ("a x c", [("a", True), ("x", False), ("c", False)]),
        ("a", [("a", True)]),
    ],
    ids=["equal", "different", "shorter"],
)
@pytest.mark.parametrize("reader", ["returns", "stays"])
async def test_a_reader_gets_the_second_run_after_a_crash(
    box: Sandbox, second: str, expected: list[tuple[str, bool]], reader: str
) -> None:
    SCRIPTS.append(second)
    if reader == "returns":
        events = ask(box, await leave_after_b(box))
    else:
        events = ask(box)
        assert [(await anext(events)).value for _ in range(2)] == ["a", "b"]
    box.sidecar.drop_worker()
    assert await rest(events) == expected
    assert (await saved(box), RUNS) == (second.split(), {"begun": 2})


async def leave_during_a_lookup(box: Sandbox, chunks: AsyncIterator[object], users: int) -> None:
    entities = box.worker._calls.partitions.of(box.sidecar.partition_of("k")).entities
    reading = asyncio.ensure_future(anext(chunks))
    await until(lambda: ("Chat", "k") in entities and entities["Chat", "k"].users == users)
    reading.cancel()
    await asyncio.wait({reading})
    await box.entity(Chat, "other").read()  # the cancellation has arrived before this call


@pytest.mark.parametrize("lookup_of", ["its id", "an earlier call"])
async def test_a_turn_whose_reader_leaves_during_a_lookup_runs_in_its_place(box, store, lookup_of):
    SCRIPTS[:], gate, calls = ["a b"], store.hold_call("kept"), []
    if lookup_of == "an earlier call":
        calls.append(asyncio.ensure_future(box.entity(Chat, "k", call_id="0").add("first")))
        await gate.reached.wait()
    expected = [*["first"] * len(calls), "a", "b", "last"]
    chat = box.entity(Chat, "k", call_id=None if calls else "1")
    await leave_during_a_lookup(box, chat.ask([]), len(calls) + 1)
    calls.append(asyncio.ensure_future(box.entity(Chat, "k").add("last")))
    gate.open.set()
    await asyncio.gather(*calls)
    assert (await saved(box), RUNS) == (expected, {"begun": 1})


async def test_a_reader_that_leaves_during_its_lookup_does_not_stay_with_a_run(box, store):
    await leave_after_b(box)
    gate = store.hold_call("kept")
    await leave_during_a_lookup(box, ask(box), 2)
    gate.open.set()
    await until(lambda: box.sidecar.running_count == 0)
    GATES["@g"].open.set()


async def test_a_move_waits_for_a_run_without_readers(box: Sandbox) -> None:
    last_id, partition = await leave_after_b(box), box.sidecar.partition_of("k")
    moving = asyncio.create_task(box.move("k"))
    await until(lambda: partition not in box.worker.partitions)
    await box.sidecar.move((partition + 1) % 4)
    assert not moving.done()
    GATES["@g"].open.set()
    await moving
    assert await rest(ask(box, last_id)) == [("c", False)]
    assert RUNS == {"begun": 1}


@pytest.mark.slow
async def test_partitions_that_wait_for_runs_do_not_delay_other_moves() -> None:
    GATES.clear()
    count = CALLBACKS_MAX + 1
    async with Sandbox(Chat, partitions=count + 1, drain_timeout=0) as box:
        keys = {box.sidecar.partition_of(str(x)): str(x) for x in range(2_000)}
        for partition in range(count):
            async with aclosing(box.entity(Chat, keys[partition]).count()) as chunks:
                await anext(chunks)
        moves = asyncio.gather(*(box.sidecar.move(x, timeout=60) for x in range(count)))
        await until(lambda: len(box.worker.partitions) == 1)
        await box.sidecar.move(count)
        GATES["@count"].open.set()
        await moves
        assert await box.entity(Chat, keys[0]).read() == ["counted"]


async def test_a_cut_off_cancels_the_run_without_on_cancel(
    box: Sandbox, caplog: pytest.LogCaptureFixture
) -> None:
    await leave_after_b(box)
    box.sidecar.cut_off(box.sidecar.partition_of("k"))
    await box.sidecar.assign(box.sidecar.partition_of("k"))
    assert (await saved(box), RUNS) == ([], {"begun": 1})
    assert "Chat.ask of 'k' was cut off" in caplog.text


async def test_a_timeout_ends_the_run_without_on_cancel() -> None:
    GATES.clear()
    RUNS.clear()
    SCRIPTS[:] = ["a @g"]
    async with Sandbox(Chat, turn_timeout=0.05) as box:
        with pytest.raises(parti.HandlerFailed, match="ran longer"):
            await rest(ask(box))
        assert (await saved(box), RUNS) == ([], {"begun": 1})


async def test_concurrent_cancellations_keep_the_partial_reply_once(
    box: Sandbox, store: Tapped
) -> None:
    last_id = await leave_after_b(box, "slow")
    first = asyncio.create_task(box.client.cancel(Chat.ask, "k", "1"))
    await GATES["keep"].reached.wait()
    second = asyncio.create_task(box.client.cancel(Chat.ask, "k", "1"))
    await until(lambda: box.sidecar.running_count == 2)
    await box.entity(Chat, "other").read()
    assert not store.calls["commit"]
    GATES["keep"].open.set()
    assert [await first, await second] == [True, True]
    assert len(store.calls["commit"]) == 1
    await box.restart()
    with pytest.raises(Cancelled):
        await rest(ask(box, last_id, "slow"))
    assert await box.client.cancel(Chat.ask, "k", "1")
    assert (await saved(box), RUNS) == (["kept a b ['slow']."], {"begun": 1, "kept": 1})


async def test_a_failing_on_cancel_is_logged_and_keeps_nothing(
    box: Sandbox, caplog: pytest.LogCaptureFixture
) -> None:
    await leave_after_b(box, "broken")
    assert await box.client.cancel(Chat.ask, "k", "1")
    with pytest.raises(Cancelled):
        await rest(ask(box, None, "broken"))
    assert await saved(box) == []
    assert "on_cancel of Chat.ask failed for 'k'" in caplog.text
    assert "no room" in caplog.text


async def test_on_cancel_is_optional_and_never_runs_for_a_call_that_has_not_begun(
    box: Sandbox,
) -> None:
    chunks = box.entity(Chat, "k", call_id="0").count()
    await anext(chunks)
    assert await box.client.cancel(Chat.ask, "k", "1")
    assert await box.client.cancel(Chat.count, "k", "0")
    for each in (chunks, ask(box)):
        with pytest.raises(Cancelled):
            await anext(each)
    assert (await saved(box), RUNS) == ([], {})


async def test_a_failure_that_no_reader_receives_is_logged(
    box: Sandbox, caplog: pytest.LogCaptureFixture
) -> None:
    SCRIPTS[:] = ["a b @g fail"]
    await leave_after_b(box)
    GATES["@g"].open.set()
    await until(lambda: "no GPU" in caplog.text)
    assert await saved(box) == []


async def test_a_worker_runs_a_limited_number_of_resumable_turns(
    box: Sandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RESUMABLE_TURNS_MAX", 1)
    last_id = await leave_after_b(box)
    async with aclosing(box.entity(Chat, "j").count()) as other:
        waiting = asyncio.create_task(anext(other))
        await until(lambda: box.worker.entity_counts.busy)
        assert await box.entity(Chat, "j").add() == 1
        GATES["@g"].open.set()
        assert await rest(ask(box, last_id)) == [("c", False)]
        assert await waiting == 2


async def test_a_blocking_client_resumes(box: Sandbox) -> None:
    def blocking(after: str) -> list[str]:
        with parti.SyncClient(box.sidecar.address) as client:
            chat = client.entity(Chat, "k", call_id="1")
            return [event.value for event in parti.events(chat.ask([]), after=after)]

    last_id = await leave_after_b(box)
    GATES["@g"].open.set()
    assert await asyncio.to_thread(blocking, last_id) == ["c"]


async def test_events_need_an_unread_call_of_a_generator(box: Sandbox) -> None:
    with pytest.raises(TypeError, match="method that yields"):
        parti.events(["a"])
    async with aclosing(box.entity(Chat, "k").ask([])) as chunks:
        assert inspect.isasyncgen(chunks)
        await anext(chunks)
        with pytest.raises(RuntimeError, match="read already"):
            await anext(parti.events(chunks))


def test_wrong_declarations_name_their_cause() -> None:
    async def plain(self: object, chunks: list[str]) -> None: ...

    def generator() -> object:
        async def ask(self: object, question: str) -> AsyncIterator[str]:
            yield question

        return ask

    with pytest.raises(TypeError, match="plain is no `async def` with `yield`"):
        parti.resumable(plain)
    with pytest.raises(TypeError, match="ask is shared"):
        parti.resumable(parti.shared(generator()))
    with pytest.raises(TypeError, match="ask is shared"):
        parti.shared(parti.resumable(generator()))
    with pytest.raises(TypeError, match="followed by the same arguments"):
        parti.resumable(on_cancel=plain)(generator())
    with pytest.raises(TypeError, match="neither yields nor is shared"):
        parti.resumable(on_cancel=generator())(generator())

    class Stranger(parti.Entity):
        @parti.resumable(on_cancel=plain)
        async def ask(self) -> AsyncIterator[str]:
            yield ""

    with pytest.raises(TypeError, match="plain, which is no method"):
        parti.EntityWorker(Stranger, store=MemoryStore())


async def test_a_waiting_turn_runs_in_its_place_although_its_reader_has_left(box: Sandbox) -> None:
    SCRIPTS[:] = ["second"]
    chat = box.entity(Chat, "k")
    first = asyncio.create_task(chat.add_slowly("first"))
    await GATES["first"].reached.wait()
    reader = asyncio.create_task(rest(ask(box)))
    await until(lambda: box.sidecar.running_count == 2)
    third = asyncio.create_task(chat.add("third"))
    await until(lambda: box.sidecar.running_count == 3)
    reader.cancel()
    await until(lambda: any(task.cancelling() for task in asyncio.all_tasks() - {reader}))
    GATES["first"].open.set()
    await asyncio.gather(first, third)
    assert await saved(box) == ["first", "second", "third"]
