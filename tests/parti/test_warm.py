"""Warm moves in the SDK: memory between epochs, and `prepare`."""

import asyncio
import json
import random
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

import parti
from parti import _limits as limits
from parti.testing import FakeSidecar, _warm
from parti_proto import app_pb2

Eventually = Callable[[Callable[[], bool]], Awaitable[None]]


async def nothing(_message: parti.Message) -> None:
    pass


class Application:
    """Records what `on_assigned` receives; `on_revoked` returns `leaves`."""

    def __init__(self, leaves: Any = b"memory") -> None:
        self.leaves = leaves
        self.memory: dict[int, bytes | None] = {}
        self.prepared: dict[int, object] = {}

    async def on_assigned(
        self, partition: int, _epoch: int, prepared: object, memory: bytes | None
    ) -> None:
        self.memory[partition], self.prepared[partition] = memory, prepared

    async def on_revoked(self, _partition: int, _epoch: int) -> Any:
        return self.leaves

    def worker(self, sidecar: FakeSidecar, **more: Any) -> parti.Worker:
        callbacks = {"on_assigned": self.on_assigned, "on_revoked": self.on_revoked}
        return parti.Worker(nothing, sidecar.address, **{**callbacks, **more})


LARGE = random.Random(1).randbytes(3 * limits.MEMORY_PIECE_BYTES + 5)


@pytest.mark.parametrize(
    ("leaves", "memory"),
    [
        (b"", b""),
        ("ö", "ö".encode()),
        (bytearray(b"x"), b"x"),
        (LARGE, LARGE),
        (None, None),
    ],
    ids=["empty", "text", "bytearray", "large", "none"],
)
async def test_the_next_epoch_receives_what_on_revoked_returned(
    sidecar: FakeSidecar, leaves: object, memory: bytes | None
) -> None:
    app = Application(leaves)
    async with app.worker(sidecar, memory_format="v1"):
        await sidecar.wait_started()
        assert app.memory[3] is None
        await sidecar.move(3)
        assert app.memory[3] == memory


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("first", "second", "memory"),
    [("v1", "v1", LARGE), ("v1", "v2", None), (None, "v1", None), ("v1", None, None)],
    ids=["same", "other", "only the new", "only the old"],
)
async def test_a_stopping_worker_leaves_memory_to_one_with_its_format(
    sidecar: FakeSidecar, first: str | None, second: str | None, memory: bytes | None
) -> None:
    app = Application(LARGE)
    for memory_format in (first, second):
        async with app.worker(sidecar, memory_format=memory_format):
            await sidecar.wait_started()
    assert app.memory == dict.fromkeys(range(8), memory)


async def test_an_epoch_that_is_cut_off_sends_no_memory(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch, eventually: Eventually
) -> None:
    app = Application()
    frames: list[app_pb2.WorkerFrame] = []
    async with app.worker(sidecar, memory_format="v1"):
        await sidecar.wait_started()
        with monkeypatch.context() as patch:
            patch.setattr(_warm.FakeMemories, "collect", lambda _, __, one: frames.append(one))
            sidecar.cut_off(3)
            await eventually(lambda: any(frame.released for frame in frames))
        assert not any(frame.HasField("memory") for frame in frames)
        await sidecar.assign(3)
        assert app.memory[3] is None


async def test_memory_of_a_wrong_type_is_logged_and_the_next_epoch_is_cold(
    sidecar: FakeSidecar, caplog: pytest.LogCaptureFixture
) -> None:
    app = Application({"a": 1})
    async with app.worker(sidecar, memory_format="v1") as worker:
        await sidecar.wait_started()
        await sidecar.move(3)
        assert (app.memory[3], worker.counts.callback_failures) == (None, 1)
    assert "not dict" in caplog.text


async def test_without_a_format_results_and_defaults_belong_to_the_application(
    sidecar: FakeSidecar,
) -> None:
    seen = set()

    def on_assigned(_partition: int, _epoch: int, memory: str = "a", prepared: str = "b") -> None:
        seen.add((memory, prepared))

    async with Application({"a": 1}).worker(sidecar, on_assigned=on_assigned) as worker:
        await sidecar.wait_started()
        await sidecar.move(3)
        assert (seen, worker.counts.callback_failures) == ({("a", "b")}, 0)


async def test_memory_above_the_limit_is_logged_and_the_next_epoch_is_cold(
    sidecar: FakeSidecar, caplog: pytest.LogCaptureFixture
) -> None:
    app = Application(bytes(_warm.MEMORY_BYTES_MAX + 1))
    async with app.worker(sidecar, memory_format="v1"):
        await sidecar.wait_started()
        await sidecar.move(3)
        assert app.memory[3] is None
    assert f"{_warm.MEMORY_BYTES_MAX + 1} bytes" in caplog.text


@pytest.mark.parametrize("name", ["", "two words", "é", "x" * 65, "a\r\nb"])
def test_a_format_must_fit_an_http_header(name: str) -> None:
    with pytest.raises(ValueError, match="memory_format"):
        parti.Worker(nothing, on_assigned=Application().on_assigned, memory_format=name)


def test_a_format_needs_a_callback_that_accepts_memory() -> None:
    with pytest.raises(TypeError, match="`memory`"):
        parti.Worker(nothing, on_assigned=lambda _partition, _epoch: None, memory_format="v1")


async def test_a_split_keeps_every_key_exactly_once(sidecar: FakeSidecar) -> None:
    keys = [f"key-{number}" for number in range(400)]
    held: dict[int, list[str]] = {}

    def on_assigned(partition: int, epoch: int, lineage: parti.Lineage, memory: Any) -> None:
        held[partition] = list(filter(lineage.owns, keys if epoch == 1 else json.loads(memory)))

    def on_revoked(partition: int, _epoch: int) -> str:
        return json.dumps(held.pop(partition))

    callbacks = {"on_assigned": on_assigned, "on_revoked": on_revoked, "memory_format": "v1"}
    async with Application().worker(sidecar, **callbacks):
        await sidecar.wait_started()
        await sidecar.split(32)
        await sidecar.move(13)
        assert len(held) == 32
        assert sorted(key for each in held.values() for key in each) == sorted(keys)


async def test_the_example_of_the_manual_loads_each_cart_once(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PARTI_ADDRESS", sidecar.address)
    page = (Path(__file__).parents[2] / "docs/run/moves.md").read_text(encoding="utf-8")
    load_carts, load_model = AsyncMock(return_value={"ann": 1}), AsyncMock(return_value="model")
    names: dict[str, Any] = {"json": json, "parti": parti, "handle": nothing}
    names |= {"load_carts": load_carts, "load_model": load_model}
    exec(page.partition("## Warm moves")[2].split("```python\n")[1].split("```")[0], names)
    async with names["worker"]:
        await sidecar.wait_started()
        names["carts"][3]["bob"] = 2
        await sidecar.move(3)
        assert (names["carts"][3], names["models"][3]) == ({"ann": 1, "bob": 2}, "model")
        assert load_carts.await_count == 8


# -- prepare


class Preparer:
    """A `prepare` that returns the number of its call. Calls hang while `hangs` is set."""

    def __init__(self) -> None:
        self.calls = self.cancelled = self.fails = 0
        self.hangs = False

    async def __call__(self, _partition: int) -> int:
        self.calls += 1
        if self.fails:
            self.fails -= 1
            raise OSError("no model")
        try:
            if self.hangs:
                await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        return self.calls


def order(sidecar: FakeSidecar, *partitions: int, abandoned: bool = False) -> None:
    assert sidecar._worker is not None
    orders = [app_pb2.Prepare(partition=each, abandoned=abandoned) for each in partitions]
    sidecar._worker.send(app_pb2.SidecarFrame(prepare=orders))


async def test_prepare_runs_once_before_the_old_epoch_ends(sidecar: FakeSidecar) -> None:
    app, serving = Application(), []

    def prepare(partition: int) -> int:
        serving.append(partition in worker.partitions)
        return len(serving)

    async with app.worker(sidecar, prepare=prepare) as worker:
        await sidecar.wait_started()
        assert serving == [False] * 8, "without an announcement it runs before on_assigned"
        await sidecar.move(3)
        assert (serving[8:], app.prepared[3]) == ([True], 9)


async def test_a_prepare_that_raises_does_not_stop_the_move_and_is_called_again(
    sidecar: FakeSidecar,
) -> None:
    app, prepare = Application(), Preparer()
    async with app.worker(sidecar, prepare=prepare) as worker:
        await sidecar.wait_started()
        prepare.fails = 1
        await sidecar.move(3)
        assert (app.prepared[3], worker.counts.callback_failures) == (10, 1)


async def test_a_prepare_that_keeps_raising_releases_the_partition(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    app, prepare = Application(), Preparer()
    prepare.fails = 1
    async with app.worker(sidecar, prepare=prepare) as worker:
        await eventually(lambda: len(worker.partitions) == 7)
        assert (len(app.prepared), worker.counts.callback_failures) == (7, 1)


async def test_hanging_prepares_are_limited_and_do_not_delay_an_assignment(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    app, prepare = Application(), Preparer()
    async with app.worker(sidecar, prepare=prepare):
        await sidecar.wait_started()
        prepare.hangs = True
        order(sidecar, 0, 1, 2, 3, 4, 5)
        await sidecar.revoke(5)
        assert prepare.calls == 8 + limits.PREPARES_MAX
        prepare.hangs = False
        await sidecar.assign(5)
        assert app.prepared[5] == 13
        order(sidecar, 0, abandoned=True)
        await eventually(lambda: (prepare.cancelled, prepare.calls) == (1, 14))
    await eventually(lambda: prepare.cancelled == 4)


async def test_a_hanging_prepare_ends_when_its_epoch_is_cut_off(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    app, prepare = Application(), Preparer()
    async with app.worker(sidecar, prepare=prepare):
        await sidecar.wait_started()
        prepare.hangs = True
        order(sidecar, 3)
        await sidecar.revoke(3)
        with pytest.raises(TimeoutError):
            await sidecar.assign(3, timeout=0.05)
        sidecar.cut_off(3)
        await eventually(lambda: prepare.cancelled == 1)
        prepare.hangs = False
        await sidecar.assign(3)
        assert app.prepared[3] == 10


async def test_the_result_for_an_abandoned_move_is_dropped(sidecar: FakeSidecar) -> None:
    app, prepare = Application(), Preparer()
    async with app.worker(sidecar, prepare=prepare):
        await sidecar.wait_started()
        order(sidecar, 3)
        await sidecar.revoke(3)
        order(sidecar, 3, abandoned=True)
        await sidecar.revoke(4)
        await sidecar.assign(3)
        assert app.prepared[3] == 10


async def test_callbacks_beyond_the_limit_wait_for_their_turn(eventually: Eventually) -> None:
    begun, finish = [], asyncio.Event()

    async def on_assigned(_partition: int, _epoch: int) -> None:
        begun.append(finish.is_set())
        await finish.wait()

    async with (
        FakeSidecar(partitions=limits.CALLBACKS_MAX + 1) as sidecar,
        parti.Worker(nothing, sidecar.address, on_assigned=on_assigned),
    ):
        await eventually(lambda: len(begun) >= limits.CALLBACKS_MAX)
        finish.set()
        await sidecar.wait_started()
    assert begun == [False] * limits.CALLBACKS_MAX + [True]
