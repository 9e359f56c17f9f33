"""`GET /wait-for-drain` always responds, and never starts a drain."""

from __future__ import annotations

import asyncio
import json
from collections import Counter

import pytest

from parti_sidecar.http_api import drain_hook
from parti_sidecar.http_api.exchange import HttpRequest, HttpResponse
from tests.parti_operator.virtual_time import now_ms, run_virtual


class Member:
    def __init__(self) -> None:
        self.begun, self.ended = asyncio.Event(), asyncio.Event()

    async def drain_begun(self) -> None:
        await self.begun.wait()

    async def hand_over_partitions(self) -> None:
        assert self.begun.is_set(), "an unauthenticated hook must not start a drain"
        await self.ended.wait()


async def ask(member: Member, drain_ms: int, times: int = 1, query: str = "") -> list[HttpResponse]:
    answers: list[HttpResponse] = []
    async with asyncio.TaskGroup() as group:
        hook = drain_hook.DrainHook(member, drain_ms, group.create_task)
        for _ in range(times):
            hook._take(HttpRequest("GET", "", query, {}, peer="192.0.2.1"), answers.append)
    return answers


async def test_the_hook_reports_the_state_of_the_drain(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(drain_hook, "BEGIN_S", 0.01)
    member = Member()
    answers = await ask(member, 3_600_000)
    member.begun.set()
    answers += await ask(member, 20)
    member.ended.set()
    answers += await ask(member, 3_600_000)
    states = [(each.status, json.loads(each.body)["drain"]) for each in answers]
    assert states == [(200, "not begun"), (200, "running"), (200, "ended")]


@pytest.mark.parametrize(("query", "waited_ms"), [("", 0), ("pause=true", 5_000)])
def test_the_pause_outlasts_a_drain_that_is_already_over(query: str, waited_ms: int) -> None:
    async def main() -> None:
        member, began_ms = Member(), now_ms()
        member.begun.set()
        member.ended.set()
        await ask(member, 1_000, query=query)
        assert now_ms() - began_ms == pytest.approx(waited_ms, abs=2)

    run_virtual(main())


async def test_waiting_hook_requests_are_limited() -> None:
    answers = await ask(Member(), 1, drain_hook.WAITING_MAX + 1)
    assert Counter(each.status for each in answers) == {200: drain_hook.WAITING_MAX, 429: 1}
