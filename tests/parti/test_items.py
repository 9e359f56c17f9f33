"""Named items at a worker and a client, against the fake sidecar."""

import asyncio
import bisect
import contextlib
import os
import random
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from subprocess import PIPE
from typing import Any

import pytest

import parti
from parti import _limits
from parti._items.names import Names
from parti._items.runs import Job, Run
from parti._kv.client import Kv
from parti._serving import owned_partition
from parti.testing import FakeSidecar
from parti_common.formats.items import fields_of
from tests.feeds.database import Database
from tests.manual.pages import ROOT, blocks

Eventually = Callable[[Callable[[], bool]], Awaitable[None]]


async def for_ever(_item: parti.Item | None = None) -> None:
    await asyncio.Event().wait()


class App:
    """A client, and a worker that records which items run."""

    def __init__(self, client: parti.Client) -> None:
        self.client = client
        self.items = client.items("tenants")
        self.running: dict[str, parti.Item] = {}
        self.started: list[parti.Item] = []
        self.doubles: list[str] = []
        self.work: Callable[[parti.Item], Awaitable[None]] = for_ever
        self.worker = parti.Worker(address=client.address, on_revoked=self._revoked)
        self.worker.each("tenants")(self._tenant)

    async def _tenant(self, item: parti.Item) -> None:
        if item.name in self.running:
            self.doubles.append(item.name)
        self.running[item.name] = item
        self.started.append(item)
        try:
            await self.work(item)
        finally:
            try:
                await asyncio.sleep(0.01)  # cleaning up takes a while
            finally:
                self.running.pop(item.name, None)

    async def _revoked(self, partition: int, _epoch: int) -> None:
        self.doubles += [one.name for one in self.running.values() if one.partition == partition]


@pytest.fixture
def database() -> Iterator[Database]:
    with contextlib.closing(Database()) as made:
        yield made


@pytest.fixture
async def app(sidecar: FakeSidecar) -> AsyncIterator[App]:
    async with parti.Client(sidecar.address) as client:
        made = App(client)
        async with made.worker:
            await sidecar.wait_started()
            yield made
    assert (made.running, made.doubles) == ({}, [])


async def test_an_item_runs_where_messages_with_its_name_go(
    app: App, eventually: Eventually
) -> None:
    name = "Müller & Söhne/東京"
    await app.client.items("tenants-old").add("other")
    assert await app.items.add(name, weight=5, data={"plan": "gold"})
    await eventually(lambda: name in app.running)
    place = await app.client.locate(key=name)
    assert app.started == [parti.Item(name, place.partition, place.epoch, {"plan": "gold"})]
    assert await app.items.list() == [parti.ItemSpec(name, 5, {"plan": "gold"})]
    assert await app.items.remove(name)
    await eventually(lambda: not app.running)
    assert not await app.items.remove(name)
    assert await app.items.get(name) is None


async def test_new_data_starts_an_item_again_and_a_new_weight_does_not(
    app: App, sidecar: FakeSidecar, eventually: Eventually
) -> None:
    await app.items.add("a", data=1)
    await eventually(lambda: "a" in app.running)
    assert not await app.items.add("a", weight=9, data=1)
    await app.items.add(later := beside("a", sidecar))
    await eventually(lambda: later in app.running)
    tasks = {task.get_name(): task for task in asyncio.all_tasks()}
    assert not tasks["parti-item tenants/a"].cancelling()
    await app.items.add("a", data=2)
    await eventually(lambda: app.started[-1].data == 2)
    assert [item.data for item in app.started] == [1, None, 2]


def beside(name: str, sidecar: FakeSidecar) -> str:
    """Return another name that belongs to the same partition."""
    names = (f"n{number}" for number in range(1_000))
    return next(one for one in names if sidecar.partition_of(one) == sidecar.partition_of(name))


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(3))
async def test_items_added_removed_and_added_again_while_their_partition_moves(
    database: Database, app: App, sidecar: FakeSidecar, eventually: Eventually, seed: int
) -> None:
    chance = random.Random(seed)
    wanted: dict[str, int] = {}

    async def count_up(item: parti.Item) -> None:
        number = int(await database.take_over(item.name, item.epoch) or 0)
        while database.write(item.name, item.epoch, str(number + 1), item.name, number):
            number += 1
            await asyncio.sleep(0.001)
        app.doubles.append(item.name)

    app.work = count_up

    async def change(name: str, step: int) -> None:
        await app.items.add(name, data=-1)
        await app.items.remove(name)
        wanted.pop(name, None)
        if chance.random() < 0.7:
            await app.items.add(name, data=step)
            wanted[name] = step

    for step in range(25):
        name = f"t{chance.randrange(6)}"
        await asyncio.gather(change(name, step), sidecar.move(sidecar.partition_of(name)))
    await eventually(lambda: {name: one.data for name, one in app.running.items()} == wanted)
    assert all(one.epoch == sidecar.epoch_of(one.partition) for one in app.running.values())
    for name in {one.name for one in app.started}:
        numbers = [number for key, number in database.effects if key == name]
        assert numbers == list(range(numbers[-1] + 1))


async def test_a_removed_item_does_not_start_at_an_owner_whose_watch_lags(
    app: App, sidecar: FakeSidecar, eventually: Eventually, monkeypatch: pytest.MonkeyPatch
) -> None:
    await app.items.add_many(["a", stays := beside("a", sidecar)])
    await eventually(lambda: len(app.running) == 2)
    monkeypatch.setattr(Names, "_note", lambda *_, **__: None)
    await app.items.remove("a")
    await sidecar.move(sidecar.partition_of("a"))
    await eventually(lambda: stays in app.running)
    assert list(app.running) == [stays]


@pytest.mark.slow
async def test_items_follow_their_names_through_splits(
    app: App, sidecar: FakeSidecar, eventually: Eventually
) -> None:
    names = [f"t{number}" for number in range(100)]
    await app.items.add_many(names)
    await eventually(lambda: len(app.running) == len(names))
    for total, only in ((24, [1, 2, 3]), (24, None), (48, None)):
        await sidecar.split(total, only=only)
        await app.items.remove_many([names.pop(0) for _ in range(10)])
        names.extend(f"{total}-{only}-{number}" for number in range(30))
        await app.items.add_many(names)
        await eventually(
            lambda: (
                {name: one.partition for name, one in app.running.items()}
                == {name: sidecar.partition_of(name) for name in names}
            )
        )
    for name in names:
        epochs = [one.epoch for one in app.started if one.name == name]
        assert epochs == sorted(set(epochs))


async def test_items_end_with_the_lease_and_come_back_with_it(
    app: App, sidecar: FakeSidecar, eventually: Eventually
) -> None:
    await app.items.add("a")
    await eventually(lambda: "a" in app.running)
    sidecar.set_lease(50)
    await eventually(lambda: not app.running)
    sidecar.set_lease(600_000)
    await eventually(lambda: "a" in app.running)
    assert len(app.started) == 2


async def test_an_item_takes_no_step_after_a_freeze(
    app: App, eventually: Eventually, monkeypatch: pytest.MonkeyPatch
) -> None:
    thawed, steps = asyncio.Event(), []

    async def work(_item: parti.Item) -> None:
        await thawed.wait()
        steps.append("without a lease")

    app.work = work
    await app.items.add("a")
    await eventually(lambda: "a" in app.running)
    monkeypatch.setattr(owned_partition, "boottime_ms", lambda: 1 << 62)  # no timer has noticed
    thawed.set()
    await eventually(lambda: not app.running)
    assert steps == []


async def test_an_item_outlives_a_busy_loop_whose_lease_was_renewed() -> None:
    leased, steps = iter([True, False, True, True]), []

    async def work(_item: parti.Item) -> None:
        await asyncio.sleep(0)
        steps.append("went on")

    await Run(Job("s", work, parti.WorkerCounts()), parti.Item("a"), 0, leased.__next__).task
    assert steps == ["went on"]


async def test_a_failing_item_is_called_again_and_one_that_returns_is_not(
    app: App, sidecar: FakeSidecar, eventually: Eventually, caplog: pytest.LogCaptureFixture
) -> None:
    group = BaseExceptionGroup("of its tasks", [asyncio.CancelledError()])
    errors = [group, asyncio.CancelledError(), OSError("no database")]

    async def work(_item: parti.Item) -> None:
        if errors:
            raise errors.pop()

    app.work = work
    await app.items.add("a")
    await eventually(lambda: len(app.started) == 4 and not app.running)
    await app.items.add_many(["a", later := beside("a", sidecar)])
    await eventually(lambda: app.started[-1].name == later)
    assert (len(app.started), app.worker.counts.item_failures) == (5, 3)
    assert "no database" in caplog.text
    await sidecar.move(sidecar.partition_of("a"))
    await eventually(lambda: len(app.started) == 7)


async def test_an_item_that_cancels_its_own_task_has_failed_and_pauses(
    app: App, eventually: Eventually, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses_s: list[float] = []
    sleep = asyncio.sleep

    async def noted_sleep(delay_s: float) -> None:
        if delay_s >= 1_000:
            pauses_s.append(delay_s)
            delay_s = 0
        await sleep(delay_s)

    async def work(_item: parti.Item) -> None:
        if len(app.started) < 4 and (task := asyncio.current_task()):
            task.cancel()
        await for_ever()

    monkeypatch.setattr(_limits, "ITEM_PAUSE_MS", 1_000_000)
    monkeypatch.setattr(_limits, "ITEM_PAUSE_MS_MAX", 3_000_000)
    monkeypatch.setattr(random, "uniform", max)
    monkeypatch.setattr(asyncio, "sleep", noted_sleep)
    app.work = work
    await app.items.add("a")
    await eventually(lambda: len(app.started) == 4)
    assert (pauses_s, app.worker.counts.item_failures) == ([1_000, 2_000, 3_000], 3)


async def test_a_failed_task_group_is_repeated(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_limits, "ITEM_END_MS", 10)
    worker, runs = parti.Worker(address=sidecar.address), asyncio.Event()

    @worker.each("tenants")
    async def stubborn(_item: parti.Item) -> None:
        runs.set()
        with contextlib.suppress(asyncio.CancelledError):
            await for_ever()
        await for_ever()

    async with worker, parti.Client(sidecar.address) as client:
        await client.items("tenants").add("a")
        await asyncio.wait_for(runs.wait(), 10)
        await sidecar.revoke(sidecar.partition_of("a"))


@pytest.mark.slow
async def test_changes_that_the_watch_missed_are_found(
    app: App, sidecar: FakeSidecar, eventually: Eventually, monkeypatch: pytest.MonkeyPatch
) -> None:
    await app.items.add("a")
    await eventually(lambda: "a" in app.running)
    monkeypatch.setattr(sidecar.store.store.history, "bytes_max", 0)
    await app.items.remove("a")
    names = {f"t{number}" for number in range(1_100)}  # more than a page
    assert await app.items.add_many(names) == len(names)
    await eventually(lambda: app.running.keys() == names)


@pytest.mark.slow
async def test_a_sidecar_that_returns_with_older_revisions_is_followed(
    app: App, sidecar: FakeSidecar, eventually: Eventually
) -> None:
    empty = b"".join(sidecar.store.store.freeze())
    # This client ends first, because the restored store gives its session's id to the next one.
    async with parti.Client(sidecar.address) as client:
        for name in "abc":
            await client.items("tenants").add(name)
    await eventually(lambda: len(app.running) == 3)
    await sidecar.stop()
    await eventually(lambda: not app.running)
    sidecar.store.store.restore(empty)
    await sidecar.start()
    async with parti.Client(sidecar.address) as client:
        await client.items("tenants").add("d")
    await eventually(lambda: list(app.running) == ["d"])


async def test_a_read_that_fails_is_repeated(
    app: App, eventually: Eventually, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse_once(*_: object) -> None:
        monkeypatch.undo()
        raise parti.NotExecuted("no leader", parti.Reason.NO_LEADER)

    monkeypatch.setattr(Kv, "get", refuse_once)
    await app.items.add("a")
    await eventually(lambda: "a" in app.running)


async def test_one_invalid_item_is_named_and_nothing_is_written(app: App) -> None:
    wrong: list[tuple[Any, str]] = [
        ("", "1 to 512 bytes"),
        ("é" * 257, "not 514"),
        ("a\n", "not printable"),
        ("\ufeffa", "white space"),
        (7, "not of int"),
        (parti.ItemSpec("a", 0), "weight of 'a'"),
        (parti.ItemSpec("a", 1.5), "whole number"),  # type: ignore[arg-type]
        (parti.ItemSpec("a", data={1}), "JSON"),
        (parti.ItemSpec("a", data="x" * 13_000), "the limit is 12288"),
    ]
    for item, words in wrong:
        with pytest.raises((TypeError, ValueError), match=words):
            await app.items.add_many(["good", item])
    for no_list in ("acme", {"acme": 5}):
        with pytest.raises(TypeError, match="a list of"):
            await app.items.add_many(no_list)
    with pytest.raises(ValueError, match="not a valid item set name"):
        app.client.items("a/b")
    assert await app.items.list() == []


async def test_the_largest_items_fit_until_the_store_is_full() -> None:
    large = [parti.ItemSpec(f"{number:0512}", data="x" * 12_277) for number in range(256)]
    async with FakeSidecar(store_bytes_max=2 << 20) as fake, parti.Client(fake.address) as client:
        with pytest.raises(parti.NotExecuted, match="the first 128 of 256") as refused:
            await client.items("s" * 63).add_many(large)
    assert refused.value.reason is parti.Reason.STORE_FULL


async def test_misuse_of_each_raises_a_clear_error(app: App) -> None:
    worker: Any = parti.Worker()
    with pytest.raises(TypeError, match="needs a handler"):
        await worker.run()
    with pytest.raises(TypeError, match="name of the set"):
        worker.each(for_ever)
    with pytest.raises(TypeError, match="async def"):
        worker.each("a")(print)
    worker.each("a")(for_ever)
    with pytest.raises(ValueError, match="already"):
        worker.each("a")(for_ever)
    with pytest.raises(RuntimeError, match="before it starts"):
        app.worker.each("late")(for_ever)
    with pytest.raises(parti.HandlerFailed, match="no handler"):
        await app.client.send(key="a")


async def test_the_blocking_client_has_the_same_calls(sidecar: FakeSidecar) -> None:
    def use() -> None:
        with parti.SyncClient(sidecar.address) as client:
            items = client.items("tenants")
            assert items.add("a", weight=2, data=[1])
            assert items.add_many(name for name in "bcd") == 3
            with pytest.raises(TypeError, match="a list of names"):
                items.add_many(None)  # type: ignore[arg-type]
            assert items.remove("b")
            assert items.remove_many(["b", "c", "d"]) == 2
            assert items.list() == [items.get("a")] == [parti.ItemSpec("a", 2, [1])]

    await asyncio.to_thread(use)


@pytest.mark.slow
async def test_the_examples_of_the_items_page_run(sidecar: FakeSidecar, tmp_path: Path) -> None:
    worker, client = tmp_path / "worker.py", tmp_path / "client.py"
    for path, code in zip(
        (worker, client), blocks(ROOT / "docs/build/items.md", "python"), strict=True
    ):
        path.write_text(code)
    environment = os.environ | {"PARTI_ADDRESS": sidecar.address}
    start = partial(asyncio.create_subprocess_exec, sys.executable, stdout=PIPE, env=environment)
    assert (await (await start(client)).communicate())[0] == b"['acme', 'initech']\n"
    serving = await start(worker)
    try:
        assert serving.stdout is not None
        async with asyncio.timeout(30):
            await serving.stdout.readuntil(b"polling acme with {'plan': 'gold'}")
    finally:
        serving.kill()
        await serving.communicate()


@pytest.mark.parametrize("value", ['{"data": "gold"', "gold", "null"])
async def test_an_item_with_an_unreadable_value_fails_until_it_is_added_again(
    app: App, eventually: Eventually, caplog, value
) -> None:
    await app.client.kv.put("parti/items/tenants/a", value)
    await app.client.kv.put("parti/items/tenants/empty", "")
    await eventually(lambda: "no JSON object" in caplog.text and "empty" in app.running)
    assert "a" not in app.running
    await app.items.add("a")
    await eventually(lambda: "a" in app.running)


@pytest.mark.slow
async def test_stored_data_of_any_depth_is_read_whole_or_its_item_fails(
    app: App, eventually: Eventually, monkeypatch
) -> None:
    def is_readable(levels: int) -> bool:
        return fields_of(stored(levels).encode()) is not None

    def stored(levels: int) -> str:
        return '{"data":' + "[" * levels + "]" * levels + "}"

    failed = set()
    monkeypatch.setattr(Job, "failed", lambda _job, item, _error: failed.add(item.name))
    # The worker's stack has another depth than this test's, so its edge is only near this one.
    edge = bisect.bisect(range(100_000), False, key=lambda x: x > 0 and not is_readable(x))
    names = {f"deep-{levels:06}": levels for levels in (201, *range(edge - 30, edge + 70))}
    for name, levels in names.items():
        await app.client.kv.put(f"parti/items/tenants/{name}", stored(levels))
    await eventually(lambda: failed | app.running.keys() == names.keys())
    assert "deep-000201" in app.running
    for item in app.started:
        levels, data = 1, item.data
        while data:
            levels, data = levels + 1, data[0]
        assert levels == names[item.name]
