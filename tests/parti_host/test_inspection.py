"""`parti entities`, against the host and against Python entities."""

from __future__ import annotations

import json
import math
from unittest.mock import Mock, patch

import pytest
from pydantic import BaseModel, SecretStr

import parti
from parti._serving.outbox import Outbox
from parti.entities._runtime.maintenance import inspection
from parti_proto import app_pb2
from parti_server.http.exchange import HttpRequest
from parti_sidecar.http_api.live.entities import EntitiesSection
from parti_sidecar.metrics.entities import EntityMeter
from tests.parti.entities.databases import on_both
from tests.parti.entities.kinds import Log
from tests.parti_host.application import call
from tests.parti_host.inspection_helpers import either_language, rows, run


@pytest.mark.slow
@on_both
async def test_keys_and_reminders_are_listed_page_by_page(box, monkeypatch):
    monkeypatch.setattr(inspection, "PAGE_ROWS", 2)
    keys = ["a", "b", "b\x1b[2J", "c", "é"]
    for key in keys:
        await box.entity(Log, key).add()
        for name in "123":
            await box.entity(Log, key).add_later("line", 60, name)
    assert [row["key"] for row in await rows(box, "list", "Log")] == keys
    assert len(await rows(box, "reminders", "Log")) == 15
    of_one = await rows(box, "reminders", "Log", "b")
    assert [(x["key"], x["name"], x["args"]) for x in of_one] == [("b", n, ["line"]) for n in "123"]
    limited = await run(box, "list", "Log", "--limit", "3")
    assert limited.stdout.splitlines() == ["a", "b", r"b\x1b[2J"]
    assert "more than 3" in limited.stderr


@pytest.mark.slow
@on_both
@either_language
async def test_failing_reminders_are_found_behind_pages_of_healthy_ones(box, kinds, monkeypatch):
    monkeypatch.setattr(inspection, "PAGE_ROWS", 2)
    await box.restart(*kinds)
    for key in "abcdefg":
        await box.entity(Log, key).add_later("line", 3_600, "healthy")
    assert await rows(box, "reminders", "Log", "--failing") == []
    for key in "eg":
        await box.entity(Log, key).add_later("line", 60, "stuck")
    await box.restart(Unable)
    await box.advance(60)
    await box.restart(*kinds)

    found = await rows(box, "reminders", "Log", "--failing", "--limit", "2")
    assert [(x["key"], x["name"], x["failures"]) for x in found] == [(k, "stuck", 1) for k in "eg"]
    assert await rows(box, "reminders", "Log", "g", "--failing") == found[1:]
    assert await rows(box, "reminders", "Log", "f", "--failing") == []
    limited = await run(box, "reminders", "Log", "--failing", "--limit", "1")
    assert (limited.stdout.count("currency"), "more than 1" in limited.stderr) == (1, True)


class Unable(Log, name="Log"):
    async def add(self, line: str = "x") -> int:
        raise KeyError("currency")


@pytest.mark.slow_cases
@either_language
async def test_a_call_changes_what_is_shown(box, kinds):
    await box.restart(*kinds)
    assert (await rows(box, "list"))[0]["methods"]["read"] == "shared"
    for _ in range(2):
        assert (await run(box, "call", "Log", "a", "add", '"2"', "--id", "7")).stdout == "1\n"
    await run(box, "call", "Log", "a", "add_later", "köln", "60")
    await box.restart(*kinds)
    assert json.loads((await run(box, "show", "Log", "a")).stdout) == {"lines": ["2"]}
    assert 'add("köln")' in (await run(box, "reminders", "Log")).stdout
    assert box.worker.entity_counts.awake == 0


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("arguments", "code", "cause"),
    [
        (("call", "Log", "a", "nope"), 1, "no method 'nope'"),
        (("call", "Log", "a", "add", "other", "--id", "7"), 1, "reused"),
        (("call", "Log", "a", "answer", '{"error": "SoldOut", "args": [1]}'), 1, "SoldOut(1)"),
        (("call", "Log", "a", "answer", '{"failed": "made-up"}'), 1, "made-up"),
        (("call", "Log", "a", "add", "[1,"), 2, "is not JSON"),
        (("show", "Log", "absent"), 1, "no saved state"),
        (("list", "Nope"), 1, "no kind 'Nope'"),
    ],
)
async def test_a_failure_has_an_exit_code_and_a_cause(box, app, arguments, code, cause):
    await call(app.url, "Log.add", "a", id="7")
    result = await run(box, *arguments)
    assert (result.exit_code, result.stdout) == (code, "")
    assert cause in result.stderr


class Login(BaseModel):
    token: SecretStr


class Account(parti.Entity):
    login: Login | None = None
    ratio: float = 0.0
    blob: bytes = b""

    async def fill(self) -> None:
        self.ratio, self.blob = math.inf, bytes(900_000)
        self.login = Login(token="made-up")


async def test_secrets_are_masked_and_what_json_cannot_hold_is_shown_as_text(box):
    await box.restart(Account)
    await box.entity(Account, "a").fill()
    state = json.loads((await run(box, "show", "Account", "a")).stdout)
    assert "900005 bytes" in state.pop("blob")
    assert state == {"login": {"token": "**********"}, "ratio": "inf"}


@pytest.mark.parametrize(
    ("served", "action", "status"), [(False, "keys", 404), (True, "call", 403)]
)
async def test_the_page_sends_nothing_to_other_workers_or_without_controls(served, action, status):
    sends, call_route = Mock(), Mock()
    section = EntitiesSection(sends, call_route, lambda: served, controls=False)
    headers = {
        "host": "localhost",
        "origin": "http://localhost",
        "content-type": "application/json",
    }
    body = json.dumps({"action": action, "kind": "Log"}).encode()
    request = HttpRequest("POST", "/live/entities", "", headers, body, "127.0.0.1")
    assert (await section.routes[request.path]["POST"](request)).status == status
    assert sends.mock_calls == call_route.mock_calls == []


def test_the_sidecar_adds_up_counters_and_replaces_gauges():
    meter = EntityMeter()
    for _ in range(2):
        meter.counts_reported(app_pb2.EntityCounts(turns=2, awake=5))
    assert (meter.counts["turns"], meter.counts["awake"]) == (4, 5)


def test_the_sidecar_forgets_a_database_problem_that_is_not_repeated(monkeypatch):
    meter = EntityMeter()
    meter.database_reported("away")
    assert meter.database_problem == "away"
    monkeypatch.setattr("parti_sidecar.metrics.entities.DATABASE_REPORT_SECONDS", 0)
    meter.database_reported("away")
    assert meter.database_problem == ""


async def test_a_worker_reports_each_turn_once(box):
    await box.restart(Log)
    reports = []
    with patch.object(Outbox, "report", reports.append):  # its caller is never compiled
        for _ in range(2):
            await box.entity(Log, "a").add()
            box.worker._report_counts()
    assert (sum(report.turns for report in reports), reports[-1].awake) == (2, 1)


def test_the_versions_of_a_worker_that_names_none_are_unknown():
    meter, counts = EntityMeter(), app_pb2.EntityCounts(due_failing={"Log": 4})
    meter.counts_reported(counts)
    assert meter.versions == {"Log": 0}
    meter.versions = {"Log": 2}
    meter.counts_reported(counts)
    assert meter.versions == {"Log": 2}
