"""`GET /wait-for-drain` always responds, and begins a drain only for trusted callers."""

import asyncio
import json
import sys
from collections import Counter

import pytest

from parti_server.http.exchange import HttpRequest, HttpResponse
from parti_sidecar.http_api import drain_hook, kubelet_addresses
from tests.parti_operator.virtual_time import now_ms, run_virtual


class Member:
    def __init__(self) -> None:
        self.begun, self.ended = asyncio.Event(), asyncio.Event()

    async def drain_begun(self) -> None:
        await self.begun.wait()

    def begin_drain(self) -> None:
        self.begun.set()

    def cancel_drain(self) -> None:
        self.begun.clear()

    async def drain_ended(self) -> None:
        await self.ended.wait()


def request(query: str, peer: str = "192.0.2.1") -> HttpRequest:
    return HttpRequest("GET", "", query, {"host": peer}, peer=peer, relayed=peer == "127.0.0.6")


async def ask(member: Member, drain_ms: int, times: int = 1, query: str = "") -> list[HttpResponse]:
    answers: list[HttpResponse] = []
    async with asyncio.TaskGroup() as group:
        hook = drain_hook.DrainHook(member, drain_ms, group.create_task)
        for _ in range(times):
            hook._take(request(query), answers.append)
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


@pytest.mark.parametrize(
    ("token", "asked", "state"),
    [
        ("s3", request("pause=true&begin=s3"), "ended"),
        ("", request("begin=true", "127.0.0.1"), "ended"),
        ("s3", request("", "127.0.0.1"), "not begun"),
        ("s3", request("begin=s4"), "not begun"),
        ("s3", request("begin=%C3%A9"), "not begun"),
        ("", request("begin="), "not begun"),
        ("", request("begin=true"), "not begun"),
    ],
)
def test_only_the_token_or_a_local_caller_begins_a_drain(token, asked, state, caplog) -> None:
    async def main() -> None:
        member, answers = Member(), []
        member.ended.set()
        async with asyncio.TaskGroup() as group:
            drain_hook.DrainHook(member, 20_000, group.create_task, token)._take(
                asked, answers.append
            )
        assert json.loads(answers[0].body) == {"drain": state}
        assert ("before the handover" in caplog.text) == (state != "ended")

    run_virtual(main())


@pytest.mark.parametrize(
    ("peer", "token", "begins"),
    [
        ("192.0.2.1", "s3", True),
        ("::ffff:192.0.2.1", "s3", True),
        ("10.244.1.1", "s3", True),
        ("fe80::1%eth0", "s3", True),
        ("192.0.2.1", "s4", False),
        ("10.244.1.7", "s3", False),
        ("10.244.9.9", "s3", False),
        ("", "s3", False),
        ("127.0.0.6", "s3", False),
        ("::6", "s3", False),
    ],
)
def test_with_a_source_the_token_counts_only_from_the_node(
    peer, token, begins, tmp_path, monkeypatch, caplog
) -> None:
    def route(*addresses: tuple[int, ...]) -> str:
        to, via, mask = (f"{int.from_bytes(bytes(each), sys.byteorder):08X}" for each in addresses)
        return f"eth0 {to} {via} 0003 0 0 0 {mask} 0 0 0\n"

    default = route((0,) * 4, (10, 244, 1, 1), (0,) * 4)
    other = route((10, 244, 0, 0), (10, 244, 9, 9), (255, 255, 0, 0))
    (tmp_path / "route").write_text(f"Iface Destination Gateway\n{default}{other}")
    (tmp_path / "ipv6_route").write_text(f"{0:032} 00 {0:032} 00 fe80{1:028} 0 0 0 0 eth0\n")
    monkeypatch.setattr(kubelet_addresses, "ROUTES", tmp_path)

    async def main() -> None:
        member = Member()
        async with asyncio.TaskGroup() as group:
            hook = drain_hook.DrainHook(member, 20_000, group.create_task, "s3", "::2,192.0.2.1")
            hook._take(request(f"begin={token}", peer), lambda _: None)
            assert member.begun.is_set() == begins
        is_expected = begins or token != "s3" or peer in ("127.0.0.6", "::6")
        assert ("drain_source" in caplog.text) != is_expected

    run_virtual(main())


def test_the_drain_is_cancelled_some_time_after_the_last_hook() -> None:
    async def main() -> None:
        member = Member()
        member.ended.set()
        hook = drain_hook.DrainHook(member, 20_000, asyncio.create_task, "s3")
        for _ in range(2):
            hook._take(request("begin=s3"), lambda _: None)
            await asyncio.sleep(drain_hook.RESUME_S - 1)
            assert member.begun.is_set()
        await asyncio.sleep(2)
        assert not member.begun.is_set()

    run_virtual(main())


async def test_other_clients_cannot_use_up_the_places_of_the_kubelet() -> None:
    member, answers = Member(), []
    member.ended.set()
    async with asyncio.TaskGroup() as group:
        hook = drain_hook.DrainHook(member, 20_000, group.create_task, "s3")
        for query in [""] * drain_hook.WAITING_MAX + ["begin=s3"]:
            hook._take(request(query), answers.append)
    assert {each.status for each in answers} == {200}
