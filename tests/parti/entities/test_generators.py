"""Generator turns, subscriptions, and the cancellation of calls by their id."""

from __future__ import annotations

import asyncio
import functools
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from datetime import datetime
from typing import TYPE_CHECKING
from zoneinfo import ZoneInfo

import pytest

import parti
from parti.entities import Cancelled
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES, Log
from tests.parti.entities.tapped import Tapped
from tests.support.waiting import until

if TYPE_CHECKING:
    from decimal import Decimal

RUNS: Counter[str] = Counter()
TASKS: list[asyncio.Task[None]] = []
NOON = datetime(2030, 1, 1, 12, tzinfo=ZoneInfo("Europe/Berlin"))


class Chat(Log):
    async def speak(self, *words: str) -> AsyncIterator[str]:
        """Add and yield each word; a word that begins with `@` waits at the gate of that name."""
        RUNS["begun"] += 1
        try:
            for word in words:
                if word == "refuse":
                    raise parti.EntityError("no")
                if word.startswith("@"):
                    await GATES[word].pass_through()
                else:
                    self.lines.append(word)
                    yield word
        finally:
            RUNS["ended"] += 1

    async def speak_later(self) -> None:
        self.tell(Chat.speak, self.key, "told")

    async def finish_anyway(self) -> int:
        with suppress(asyncio.CancelledError):
            await GATES["stubborn"].pass_through()
        return await self.add("finished")

    async def speak_stubbornly(self) -> AsyncIterator[str]:
        with suppress(asyncio.CancelledError):
            self.lines.append("half")
            yield "half"
            await GATES["stubborn"].pass_through()
        yield "stopped"

    async def wait_for_a_call(self) -> AsyncIterator[int]:
        yield await self.entity(Chat, "other").add()

    async def start_a_task(self) -> AsyncIterator[int]:
        TASKS.append(asyncio.create_task(GATES["task"].pass_through()))
        yield 1

    @parti.shared
    async def notices(self) -> AsyncIterator[str]:
        async with asyncio.TaskGroup():
            async for _ in self.changes():
                yield "changed"

    async def times(self) -> AsyncIterator[datetime]:
        yield NOON

    async def flood(self) -> AsyncIterator[bytes]:
        while True:
            self.lines.append("flood")
            yield bytes(100_000)

    @parti.shared
    async def follow(self, padding: int = 0) -> AsyncIterator[tuple[list[str], bytes]]:
        async for _ in self.changes():
            RUNS["seen"] += 1
            yield self.lines, bytes(padding)

    @parti.shared
    async def meddle(self) -> AsyncIterator[int]:
        self.lines.append("meddled")
        yield 1

    @parti.shared
    async def relay(self, key: str) -> AsyncIterator[str]:
        async for word in self.entity(Chat, key).speak("a", "b"):
            yield word.upper()


@pytest.fixture
async def box(store: Tapped) -> AsyncIterator[Sandbox]:
    GATES.clear()
    RUNS.clear()
    async with Sandbox(Chat, store=store, drain_timeout=5, awake_max=0) as sandbox:
        yield sandbox


class Iterable:
    """Has `__aiter__` but no `__anext__`, which suffices for `async for`."""

    def __init__(self, chunks):
        self.chunks = chunks

    async def __aiter__(self):
        async for chunk in self.chunks:
            yield chunk


class Delegating(Iterable):
    def __aiter__(self):
        return self.chunks


class Iterator(Iterable):
    def __aiter__(self):
        return self

    def __anext__(self):
        return anext(self.chunks)


@pytest.mark.parametrize("wrapper", [Iterable, Delegating, Iterator])
@pytest.mark.parametrize("is_shared", [False, True])
async def test_a_decorator_may_return_any_asynchronous_iterable(wrapper, is_shared) -> None:
    def decorated(method):
        wrapped = functools.wraps(method)(lambda *given, **named: wrapper(method(*given, **named)))
        return parti.shared(wrapped) if is_shared else wrapped

    class Speaker(parti.Entity):
        @decorated
        async def speak(self) -> AsyncIterator[str]:
            yield "a"
            yield "b"

    async with Sandbox(Speaker) as sandbox:
        assert await rest(sandbox.entity(Speaker, "k").speak()) == ["a", "b"]


async def rest(chunks: AsyncIterator[object]) -> list[object]:
    return [chunk async for chunk in chunks]


async def lines(following: AsyncIterator[tuple[list[str], bytes]]) -> list[str]:
    return (await anext(following))[0]


@pytest.mark.slow
async def test_chunks_come_before_the_commit_and_a_repeat_replays_them(box: Sandbox) -> None:
    chat = box.entity(Chat, "k", call_id="1")
    chunks = chat.speak("a", "@g", "b")
    assert await anext(chunks) == "a"
    assert await chat.read() == []
    GATES["@g"].open.set()
    assert await rest(chunks) == ["b"]
    await box.restart()
    assert await rest(chat.speak("a", "@g", "b")) == await chat.read() == ["a", "b"]
    assert RUNS["begun"] == 1


async def test_a_repeat_joins_the_running_turn_and_keeps_it_alive(box: Sandbox) -> None:
    chat = box.entity(Chat, "k", call_id="1")
    first, second = chat.speak("a", "@g", "b"), chat.speak("a", "@g", "b")
    assert await anext(first) == await anext(second) == "a"
    await first.aclose()
    await until(lambda: box.sidecar.running_count == 1)
    GATES["@g"].open.set()
    assert await rest(second) == ["b"]
    assert (await chat.read(), RUNS["begun"]) == (["a", "b"], 1)


async def test_leaving_rolls_the_turn_back_and_a_repeat_runs_it_again(box: Sandbox) -> None:
    chat = box.entity(Chat, "k", call_id="1")
    async with aclosing(chat.speak("a", "@g")) as chunks:
        await anext(chunks)
    assert await box.entity(Chat, "k").add() == 1
    GATES["@g"].open.set()
    assert await rest(chat.speak("a", "@g")) == ["a"]
    assert RUNS == {"begun": 2, "ended": 2}


@pytest.mark.parametrize("how", ["leave", "cancel"])
async def test_a_generator_that_catches_its_cancellation_is_rolled_back(
    box: Sandbox, how: str
) -> None:
    chat = box.entity(Chat, "k", call_id="1")
    async with aclosing(chat.speak_stubbornly()) as chunks:
        await anext(chunks)
        await GATES["stubborn"].reached.wait()
        if how == "cancel":
            assert await box.client.cancel(Chat.speak_stubbornly, "k", "1")
            with pytest.raises(Cancelled):
                await anext(chunks)
    assert await chat.add("next") == 1


async def test_a_turn_that_catches_its_timeout_is_rolled_back() -> None:
    GATES.clear()
    async with Sandbox(Chat, turn_timeout=0.05) as box:
        chat = box.entity(Chat, "k")
        for call in (chat.finish_anyway(), rest(chat.speak_stubbornly())):
            with pytest.raises(parti.HandlerFailed, match="ran longer"):
                await call
        assert await chat.read() == []


async def test_a_generator_s_own_task_counts_as_its_turn(box: Sandbox) -> None:
    chat = box.entity(Chat, "k", timeout=limits.AWAITED_CALL_S - 1)
    with pytest.raises(parti.HandlerFailed, match="cannot wait for"):
        await rest(chat.wait_for_a_call())
    await rest(chat.start_a_task())
    await until(TASKS[-1].cancelled)  # its entity was evicted


async def test_a_reader_that_leaves_during_a_move_is_not_logged_as_a_cut_off(
    box: Sandbox, caplog: pytest.LogCaptureFixture
) -> None:
    async with aclosing(box.entity(Chat, "k").speak("a", "@g")) as chunks:
        await anext(chunks)
        moving = asyncio.create_task(box.move("k"))
        await until(lambda: box.sidecar.partition_of("k") not in box.worker.partitions)
    await moving
    assert "cut off" not in caplog.text


async def test_leaving_during_the_commit_loses_no_state(box: Sandbox, store: Tapped) -> None:
    commit, chat = store.hold_call("commit"), box.entity(Chat, "k")
    async with aclosing(chat.speak("a")) as chunks:
        await anext(chunks)
        await commit.reached.wait()
    await until(lambda: box.sidecar.running_count == 0)
    assert box.worker.entity_counts.awake == 1
    commit.open.set()
    assert await chat.add() == 2


async def test_a_generator_keeps_its_place_among_turns(box: Sandbox) -> None:
    chat = box.entity(Chat, "k")
    await asyncio.gather(rest(chat.speak("a")), chat.add("b"), rest(chat.speak("c")))
    assert await chat.read() == ["a", "b", "c"]


async def test_the_first_chunk_waits_until_earlier_turns_are_saved(
    box: Sandbox, store: Tapped
) -> None:
    commit, chat = store.hold_call("commit"), box.entity(Chat, "k")
    both = asyncio.gather(chat.add(), rest(chat.speak("a")))
    await commit.reached.wait()
    await until(lambda: box.sidecar.running_count == 2)
    await box.entity(Chat, "other").read()
    assert RUNS["begun"] == 0
    commit.open.set()
    assert await both == [1, ["a"]]


async def test_errors_follow_the_chunks_and_change_nothing(box: Sandbox) -> None:
    chat = box.entity(Chat, "k")
    chunks = chat.speak("a", "refuse")
    assert await anext(chunks) == "a"
    with pytest.raises(parti.EntityError, match="no"):
        await anext(chunks)
    with pytest.raises(parti.HandlerFailed, match=str(limits.CHUNKS_BYTES_MAX)):
        await rest(chat.flood())
    with pytest.raises(parti.HandlerFailed, match="changed the state"):
        await rest(chat.meddle())
    assert await chat.read() == []


@pytest.mark.parametrize("saved", [True, False])
async def test_a_turn_is_not_repeated_silently_after_a_chunk(
    box: Sandbox, store: Tapped, *, saved: bool
) -> None:
    async def fenced(_real: object) -> frozenset[int]:
        return frozenset()

    chunks = box.entity(Chat, "k").speak("a", "@g")
    assert await anext(chunks) == "a"
    if saved:
        box.sidecar.drop_clients()
    else:
        store.once["commit"] = fenced
        GATES["@g"].open.set()
    with pytest.raises(parti.UnknownOutcome, match="under its id"):
        await anext(chunks)
    assert RUNS["begun"] == 1


async def test_chunks_keep_their_exact_types_also_in_a_replay(box: Sandbox) -> None:
    chat = box.entity(Chat, "k", call_id="1")
    for _ in range(2):
        assert [each.tzinfo for each in await rest(chat.times())] == [NOON.tzinfo]


async def test_tells_other_entities_and_blocking_clients_run_generators(box: Sandbox) -> None:
    def blocking() -> tuple[list[str], bool]:
        with parti.SyncClient(box.sidecar.address) as client:
            return [*client.entity(Chat, "k").speak("c")], client.cancel(Chat.add, "k", "9")

    await box.entity(Chat, "k").speak_later()
    await box.advance()
    with pytest.raises(parti.HandlerFailed, match=r"Chat\.speak is a turn"):
        await rest(box.entity(Chat, "j").relay("k"))
    assert await asyncio.to_thread(blocking) == (["c"], True)
    assert await box.entity(Chat, "k").read() == ["told", "c"]


async def test_a_cancelled_turn_changes_nothing_and_stays_cancelled(box: Sandbox) -> None:
    chat = box.entity(Chat, "k", call_id="1")
    readers = [chat.speak("a", "@g"), chat.speak("a", "@g")]
    assert [await anext(each) for each in readers] == ["a", "a"]
    assert await box.client.cancel(Chat.speak, "k", "1")
    await box.restart()
    for each in (*readers, chat.speak("a", "@g")):
        with pytest.raises(Cancelled):
            await anext(each)
    assert await box.client.cancel(Chat.speak, "k", "1")
    assert (await chat.read(), RUNS["begun"]) == ([], 1)


async def test_a_plain_turn_is_cancelled_running_waiting_or_early(box: Sandbox) -> None:
    def call(number: str) -> asyncio.Task[int]:
        return asyncio.create_task(box.entity(Chat, "k", call_id=number).add_slowly(number))

    running, waiting = call("1"), call("2")
    await GATES["1"].reached.wait()
    for number in "321":
        assert await box.client.cancel(Chat.add_slowly, "k", number)
    for task in (running, waiting, call("3")):
        with pytest.raises(Cancelled):
            await task
    assert await box.entity(Chat, "k").add() == 1


async def test_a_turn_is_cancelled_while_its_entity_loads(box: Sandbox, store: Tapped) -> None:
    load = store.hold_call("load")
    adding = asyncio.create_task(box.entity(Chat, "k", call_id="1").add())
    await load.reached.wait()
    assert await box.client.cancel(Chat.add, "k", "1")
    load.open.set()
    with pytest.raises(Cancelled):
        await adding
    assert await box.entity(Chat, "k").read() == []


async def test_a_cancellation_that_races_the_commit_loses(box: Sandbox, store: Tapped) -> None:
    commit = store.hold_call("commit")
    speaking = asyncio.create_task(rest(box.entity(Chat, "k", call_id="1").speak("a")))
    await commit.reached.wait()
    cancelling = asyncio.create_task(box.client.cancel(Chat.speak, "k", "1"))
    await until(lambda: box.sidecar.running_count == 2)
    commit.open.set()
    assert (await cancelling, await speaking) == (False, ["a"])
    assert await box.entity(Chat, "k").read() == ["a"]


async def test_a_cancellation_wins_if_the_commit_that_it_raced_is_lost(
    box: Sandbox, store: Tapped
) -> None:
    async def fenced(_real: object) -> frozenset[int]:
        await GATES["commit"].pass_through()
        return frozenset()

    store.once["commit"] = fenced
    chunks = box.entity(Chat, "k", call_id="1").speak("a")
    await anext(chunks)
    await GATES["commit"].reached.wait()
    cancelling = asyncio.create_task(box.client.cancel(Chat.speak, "k", "1"))
    await until(lambda: box.sidecar.running_count == 2)
    GATES["commit"].open.set()
    assert await cancelling
    with pytest.raises(parti.UnknownOutcome):
        await anext(chunks)
    assert await box.entity(Chat, "k").read() == []


async def test_a_turn_that_finishes_despite_its_cancellation_wins(box: Sandbox) -> None:
    finishing = asyncio.create_task(box.entity(Chat, "k", call_id="1").finish_anyway())
    await GATES["stubborn"].reached.wait()
    assert not await box.client.cancel(Chat.finish_anyway, "k", "1")
    assert await finishing == 1


async def test_only_turns_can_be_cancelled(box: Sandbox) -> None:
    with pytest.raises(parti.NotExecuted, match=r"Chat\.follow is shared"):
        await box.client.cancel(Chat.follow, "k", "1")
    with pytest.raises(TypeError, match="by its class"):
        await box.client.cancel(print, "k", "1")


async def test_a_subscriber_sees_only_saved_state(box: Sandbox, store: Tapped) -> None:
    async def fenced(_real: object) -> frozenset[int]:
        await GATES["commit"].pass_through()
        return frozenset()

    chat = box.entity(Chat, "k")
    async with aclosing(chat.follow()) as following, aclosing(chat.follow()) as late:
        assert await lines(following) == []
        store.once["commit"] = fenced
        chunks = chat.speak("never saved")
        await anext(chunks)
        await GATES["commit"].reached.wait()
        joining = asyncio.create_task(lines(late))
        await until(lambda: box.sidecar.running_count == 3)
        GATES["commit"].open.set()
        with pytest.raises(parti.UnknownOutcome):
            await anext(chunks)
        assert await joining == []
        await chat.add("saved")
        assert await lines(following) == await lines(late) == ["saved"]


async def test_a_subscription_outlives_moves_without_repeating_itself(box: Sandbox) -> None:
    chat = box.entity(Chat, "k")
    async with aclosing(chat.follow()) as following:
        assert await lines(following) == []
        await box.move("k")
        waiting = asyncio.create_task(lines(following))
        await until(lambda: RUNS["seen"] == 2)
        await chat.add("a")
        assert await waiting == ["a"]
    await until(lambda: box.worker.entity_counts.awake == 0)


async def test_a_subscription_repeats_an_equal_chunk_if_the_state_changed_meanwhile(
    box: Sandbox,
) -> None:
    chat = box.entity(Chat, "k")
    async with aclosing(chat.notices()) as notices, asyncio.timeout(30):
        await anext(notices)
        await box.move("k")
        await chat.add()
        assert await anext(notices) == "changed"


async def test_a_stalled_subscriber_delays_neither_turns_nor_moves(box: Sandbox) -> None:
    chat = box.entity(Chat, "k")
    async with aclosing(chat.follow(100_000)) as following:
        await anext(following)
        for _ in range(20):
            await chat.add()
        assert RUNS["seen"] <= 4
        await box.move("k")
        while len(await lines(following)) < 20:
            pass


@pytest.mark.parametrize("limit", ["SUBSCRIPTIONS_MAX", "SUBSCRIPTIONS_PER_PARTITION_MAX"])
async def test_subscriptions_have_their_own_limit(
    box: Sandbox, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    for name in (limit, "CALLS_PER_ENTITY_MAX"):
        monkeypatch.setattr(limits, name, 1)
    chat = box.entity(Chat, "k")
    async with aclosing(chat.follow()) as first, aclosing(chat.follow()) as second:
        await anext(first)
        waiting = asyncio.create_task(lines(second))
        await until(lambda: box.worker.entity_counts.busy)
        assert await chat.add("a") == 1
        await first.aclose()
        assert await waiting == ["a"]


async def test_classes_of_release_0_2_keep_their_helpers_and_names() -> None:
    class Old(parti.Entity):
        changes: int = 0  # type: ignore[assignment]

        async def prices(self) -> AsyncIterator[Decimal]:
            yield self.changes

        async def count(self) -> list[int]:
            self.changes += 1
            return [each async for each in self.prices()]

    async with Sandbox(Old) as sandbox:
        assert await sandbox.entity(Old, "k").count() == [1]
        with pytest.raises(AttributeError, match="Decimal"):
            sandbox.entity(Old, "k").prices()
