"""`parti entities convert`, against Python entities and against the host."""

from __future__ import annotations

import asyncio
import itertools
import json
import shlex
import signal
import sys
from types import SimpleNamespace

import pytest

import parti
from parti.entities._model.wire import pack
from parti.entities.testing import Sandbox
from parti_cli.entities import conversion
from parti_cli.errors import CliError
from tests.parti.entities.database import fleet, fleet_v1
from tests.parti.entities.database.fleet import MILE
from tests.parti.entities.databases import on_both
from tests.parti.entities.kinds import GATES, Log
from tests.parti.entities.table_helpers import command
from tests.parti.entities.tapped import execute, select
from tests.parti_host.inspection_helpers import run
from tests.support.waiting import until

on_sqlite = pytest.mark.parametrize("url", ["sqlite"], indirect=True)
ODOMETERS = "SELECT key, version, odometer FROM vehicles ORDER BY key"


async def convert(box, kind, *more, exit_code=0):
    """Return the numbers of converted, unchanged and failed entities."""
    result = await run(box, "convert", kind, "-o", "json", *more)
    assert result.exit_code == exit_code, result.output
    return [*json.loads(result.stdout).values()][1:]


@pytest.fixture
async def updated(url, store):
    """A fleet with a query table, after its update. The vehicle "n" has driven n miles."""
    async with Sandbox(fleet_v1.Vehicle, store=store) as box:
        for number in range(5):
            await box.entity(fleet_v1.Vehicle, str(number)).drive(number)
        await command("table", url, "Vehicle", "vehicles", "odometer:number")
        await box.restart(fleet.Vehicle)
        yield box


@pytest.mark.slow
@on_both
async def test_each_entity_is_converted_once_and_keeps_its_log(updated, url, store):
    await updated.entity(fleet.Vehicle, "0").drive(0)
    assert await convert(updated, "Vehicle") == [4, 1, 0]
    assert await select(url, ODOMETERS) == [(str(n), 2, n * MILE) for n in range(5)]
    counts, commits = updated.worker.entity_counts, len(store.calls["commit"])
    assert (counts.awake, counts.turns) == (1, 1), "only the one call has left traces"
    assert await convert(updated, "Vehicle") == [0, 5, 0]
    assert len(store.calls["commit"]) == commits
    assert await updated.entity(fleet.Vehicle, "2").drive(1) == 2 * MILE + 1
    assert (await run(updated, "log", "Vehicle", "2", "trips")).stdout == "0 2\n1 1\n"


@pytest.mark.slow
@on_sqlite
async def test_entities_that_fail_are_named_and_do_not_stop_the_others(updated, url):
    state = pack({"odometer": -1}).hex()
    await execute(
        url,
        f"""UPDATE parti_entity SET version = 1, data = x'{state}' WHERE key = '0';
        UPDATE parti_entity SET version = 3 WHERE key = '1';
        CREATE TRIGGER too_far BEFORE UPDATE ON vehicles WHEN new.odometer = {2 * MILE}
        BEGIN SELECT RAISE(ABORT, 'too far'); END""",
    )
    result = await run(updated, "convert", "Vehicle")
    assert result.exit_code == 1
    assert "Vehicle, version 2: 2 converted, 0 unchanged, 3 failed" in result.stdout
    for key, cause in enumerate(("-1 miles", "saved as version 3", "too far")):
        assert any(f"'{key}'" in x and cause in x for x in result.stderr.splitlines())
    assert [version for _, version, _ in await select(url, ODOMETERS)] == [1, 3, 1, 2, 2]


@pytest.mark.slow_cases
@on_sqlite
@pytest.mark.parametrize("failures", [2, 99])
async def test_a_failure_is_retried_and_a_stopped_run_continues(updated, monkeypatch, failures):
    ask, attempts = conversion.ask, itertools.count()

    def failing(app, settings, key, payload):
        if key >= "3" and next(attempts) < failures:
            raise CliError("the owner was lost")
        return ask(app, settings, key, payload)

    with monkeypatch.context() as patch:
        patch.setattr(conversion, "ask", failing)
        patch.setattr(conversion, "RETRY_PAUSES_S", (0, 0))
        patch.setattr("parti_cli.progress.PROGRESS_EVERY_S", 0)
        result = await run(updated, "convert", "Vehicle")
    assert "3 converted, 0 unchanged, 0 failed, up to the key '2'" in result.stderr
    assert "trying again" in result.stderr
    assert result.exit_code == (failures > 2)
    if result.exit_code:
        (option,) = shlex.split(result.stderr.partition("add ")[2].splitlines()[0])
        assert await convert(updated, "Vehicle", option) == [2, 0, 0]
    assert await convert(updated, "Vehicle") == [0, 5, 0]


@pytest.mark.slow
@on_sqlite
async def test_workers_of_two_versions_stop_the_command(updated, monkeypatch):
    ask = conversion.ask

    def partly_updated(app, settings, key, payload):
        if key == "3":
            return {"version": 1, "converted": False, "problem": ""}
        return ask(app, settings, key, payload)

    monkeypatch.setattr(conversion, "ask", partly_updated)
    result = await run(updated, "convert", "Vehicle")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "versions 1 and 2" in result.stderr
    assert "--after" not in result.stderr
    assert "only Vehicle" in (await run(updated, "convert", "vehicle")).stderr


@pytest.mark.slow
@on_sqlite
async def test_the_rate_is_limited(updated, monkeypatch):
    pauses = []
    clock = SimpleNamespace(monotonic=lambda: 100 + sum(pauses), sleep=pauses.append)
    monkeypatch.setattr(conversion, "time", clock)
    await convert(updated, "Vehicle", "--rate", "4")
    assert pauses == [0.25] * 4


class First(parti.Entity, name="Note"):
    text: str = ""
    extra: int = 0
    tags: list[str] = parti.field(list)
    seen: parti.Log[str]

    async def write(self) -> None:
        self.text, self.extra, self.tags = "a", 7, ["x"]

    async def clear(self) -> None:
        self.delete_state()
        self.seen.append("cleared")


class Second(parti.Entity, name="Note"):
    version = 2
    text: str = ""
    added: int = 3
    tags: parti.Log[str]
    seen: parti.Log[str]

    def __init__(self) -> None:
        raise AssertionError("a conversion runs no method")

    @classmethod
    def upgrade(cls, raw, version):
        return raw | {"text": raw["text"].upper()}


@pytest.mark.slow
@on_sqlite
async def test_unknown_fields_former_lists_and_entities_without_state_survive(url):
    async with Sandbox(First, store=url) as box:
        await box.entity(First, "a").write()
        await box.entity(First, "b").clear()
        await box.restart(Second)
        assert await convert(box, "Note") == [2, 0, 0]
        assert await convert(box, "Note") == [0, 2, 0]
    lines = [*map(json.loads, (await command("export", url, "Note", "--logs")).splitlines())]
    assert [(x["version"], x["state"], [*x["logs"]]) for x in lines] == [
        (2, {"text": "A", "added": 3, "extra": 7}, ["tags"]),
        (2, {}, ["seen"]),
    ]


@on_sqlite
async def test_a_conversion_waits_for_a_turn_and_does_not_bring_a_deleted_entity_back(box, url):
    await box.restart(Log)
    await box.entity(Log, "a").add()
    turn = asyncio.ensure_future(box.entity(Log, "a").add_slowly("g"))
    await GATES["g"].reached.wait()
    converting = asyncio.ensure_future(convert(box, "Log"))
    loaded = box.worker._calls.partitions.of(box.sidecar.partition_of("a")).entities["Log", "a"]
    await until(lambda: loaded.users == 2)
    GATES["g"].open.set()
    assert (await turn, await converting) == (2, [0, 1, 0])
    reply = await box.client.send(key="gone", payload=b'{"call": "Log.|convert"}')
    assert json.loads(reply.payload)["ok"]["converted"] is False
    assert await select(url, "SELECT key FROM parti_entity") == [("a",)]


@pytest.mark.process
@on_sqlite
async def test_a_terminated_run_says_how_to_continue(box):
    await box.restart(Log)
    for key in "ab":
        await box.entity(Log, key).add()
    turn = asyncio.ensure_future(box.entity(Log, "b").add_slowly("g"))  # holds the command up
    await GATES["g"].reached.wait()
    program = (
        "from parti_cli import progress; progress.PROGRESS_EVERY_S = 0; "
        "from parti_cli.main import root; root()"
    )
    options = ("--addr", box.sidecar.address, "--timeout", "60")
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", program, "entities", "convert", "Log", *options),
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        await process.stderr.readuntil(b"up to the key 'a'")
    finally:
        process.terminate()
        _, notes = await process.communicate()
        GATES["g"].open.set()
        await turn
    assert b"--after=a" in notes
    assert process.returncode == 128 + signal.SIGTERM


@pytest.mark.slow
async def test_the_host_converts_only_if_the_application_offers_it(box, app):
    async def upgrade(line):
        lines = line["state"]["lines"]
        return {"ok": None, "state": {"lines": lines if line["version"] == 2 else ["v2", *lines]}}

    await box.entity(Log, "a").add()
    app.version = 2
    await box.restart()
    refused = await run(box, "convert", "Log")
    assert (refused.exit_code, "update its SDK" in refused.stderr, len(app.seen)) == (1, True, 1)
    app.convert = upgrade
    await box.restart()
    assert await convert(box, "Log") == [1, 0, 0]
    assert await convert(box, "Log") == [0, 1, 0]
    assert await box.entity(Log, "a").read() == ["v2", "x"]
