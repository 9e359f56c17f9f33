"""Querying members about their workers: which answer counts, and how long it is awaited."""

import asyncio
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from parti_proto.admin_pb2 import (
    Health,
    ListMembersReply,
    ListMembersRequest,
    Member,
    Problem,
    Status,
)
from parti_shard.ids import MemberId
from parti_sidecar.admin_api import readiness, service
from parti_sidecar.peer_api.member_calls import status_at
from tests.parti_sidecar.api_clients import Client
from tests.parti_sidecar.stub_sidecar import FakeCluster, StubSidecar

Answer = Callable[[int], Awaitable[Status | None]]
HOST: Any = SimpleNamespace(
    me=0, member=SimpleNamespace(table=SimpleNamespace(members={}, partitions=1))
)


async def asked(
    monkeypatch: pytest.MonkeyPatch,
    heard: list[bool],
    answer: Answer,
    remaining_s: float | None = None,
) -> list[Member]:
    monkeypatch.setattr(readiness, "status_at", lambda _sidecar, member, **_: answer(member))
    rows = (Member(member_id=number, ready=ready) for number, ready in enumerate(heard, 1))
    reply = ListMembersReply(members=rows)
    async with asyncio.timeout(10):
        await readiness.ask_members(HOST, reply, Status(), remaining_s)
    return list(reply.members)


@pytest.mark.parametrize(
    ("heard", "said", "ready"),
    [
        pytest.param(True, Status(member_id=1, worker_attached=True), True, id="has a worker"),
        pytest.param(True, Status(member_id=1), False, id="has lost it"),
        pytest.param(True, None, True, id="cannot be reached"),
        pytest.param(False, Status(member_id=1, worker_attached=True), False, id="no session"),
    ],
)
async def test_only_the_member_itself_can_take_its_readiness_away(
    monkeypatch: pytest.MonkeyPatch, *, heard: bool, said: Status | None, ready: bool
) -> None:
    async def answer(_member: int) -> Status | None:
        return said

    assert [row.ready for row in await asked(monkeypatch, [heard], answer)] == [ready]


@pytest.mark.parametrize(
    ("said", "kinds"),
    [
        pytest.param(Status(health=Health()), [], id="healthy"),
        pytest.param(Status(health=Health(problems=[Problem(kind="x")])), ["x"], id="a problem"),
        pytest.param(None, ["no answer"], id="cannot be reached"),
        pytest.param(Status(), None, id="an older version is neither healthy nor broken"),
    ],
)
async def test_a_member_is_listed_with_the_problems_that_it_reports(
    monkeypatch: pytest.MonkeyPatch, said: Status | None, kinds: list[str] | None
) -> None:
    async def answer(_member: int) -> Status | None:
        return said

    [row] = await asked(monkeypatch, [False], answer)
    assert ([x.kind for x in row.health.problems] if row.HasField("health") else None) == kinds


@pytest.mark.parametrize(("own_limit_s", "remaining_s"), [(0.05, None), (0.05, 600), (600, 0.1)])
async def test_frozen_members_delay_neither_the_list_nor_other_members_answers(
    monkeypatch: pytest.MonkeyPatch, own_limit_s: float, remaining_s: float | None
) -> None:
    waiting = set[int]()

    async def answer(member: int) -> Status:
        if member > 1:
            waiting.add(member)
            await asyncio.Event().wait()
        return Status(member_id=member)

    monkeypatch.setattr(readiness, "ASK_TIMEOUT_S", own_limit_s)
    rows = await asked(monkeypatch, [True] * 200, answer, remaining_s)
    assert [row.ready for row in rows] == [False] + [True] * 199
    assert {row.member_id for row in rows if row.health.problems} <= waiting
    assert len(waiting) <= readiness.CALLS_AT_ONCE


async def test_members_are_asked_on_request_only_and_within_the_callers_time(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    allowed_s: list[float] = []

    async def note(_sidecar: object, _reply: object, _own: object, remaining_s: float) -> None:
        allowed_s.append(remaining_s)

    monkeypatch.setattr(service, "ask_members", note)
    await client.open("Admin.ListMembers", ListMembersRequest())
    assert not allowed_s
    request = ListMembersRequest(ask_members=True)
    await client.open("Admin.ListMembers", request, timeout=100)
    [once] = allowed_s  # the leader does not query them again
    assert 50 < once < 102


async def test_a_status_from_another_member_at_the_address_is_ignored(
    cluster: FakeCluster, leader: StubSidecar
) -> None:
    address = cluster.nodes[1].bound.peer
    leader.addresses = {MemberId(2): address, MemberId(3): address}
    assert (await status_at(leader, MemberId(2))).name == "m2"
    assert await status_at(leader, MemberId(3)) is None
