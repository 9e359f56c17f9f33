"""The live page: access to events and controls, and the list of recent moves."""

import json
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from parti_common.text.escapes import visible
from parti_common.text.problems import unanswered
from parti_proto import admin_pb2
from parti_server.http.exchange import HttpRequest, HttpResponse
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_shard.state_machine.commands import Cause, Split
from parti_shard.state_machine.history import Change, PartitionChange
from parti_sidecar.config.settings import PageControls, SidecarConfig
from parti_sidecar.http_api.live.cluster_page import ClusterPage, MemberRow
from parti_sidecar.http_api.live.lookup import Lookup, Search, readings
from parti_sidecar.http_api.live.markup import parts
from parti_sidecar.http_api.live.moves import LastMoves
from parti_sidecar.http_api.live.partition_map import partition_map
from parti_sidecar.http_api.live.routes import VIEWERS_MAX, LivePage
from parti_sidecar.peer_api.leader_calls import LeaderCalls
from parti_sidecar.running.sidecar import NOT_READY
from parti_sidecar.traffic.survey import Survey
from tests.parti_shard.leader.scenes import draining
from tests.parti_sidecar.stub_sidecar import FakeCluster

WAITING = ClusterPage("", "m1", "waiting", 0, 0, 0, 0, 0, ())
OWN = {"origin": "http://localhost:5103", "content-type": "application/json"}
DRAIN = b'{"action": "drain", "member": "000000000000000a"}'
NOT_LOCAL = [
    {"peer": "192.0.2.1"},
    {"host": "a", "origin": "http://a"},
    {"sec-fetch-site": "same-site"},
]


@pytest.fixture
def leader(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    monkeypatch.setattr(LeaderCalls, "order", order := AsyncMock())
    return order


async def ask(
    given: dict[str, str], body: bytes = b"", *, controls: bool = True, route: str = "order"
) -> HttpResponse:
    sidecar = Mock(member=None, me=1)
    routes = LivePage(sidecar, lambda: WAITING, Survey(sidecar), controls=controls).routes
    method, path = ("POST", f"/live/{route}") if body else ("GET", "/live/events")
    headers, peer = {"host": "localhost:5103"} | given, given.get("peer", "::1")
    return await routes[path][method](HttpRequest(method, path, "", headers, body, peer))


async def opened(pieces):
    """Read the response and the line that sets the reconnection time; return the events."""
    assert ((await anext(pieces)).status, await anext(pieces)) == (200, b"retry: 1000\n\n")
    return pieces


@pytest.mark.parametrize("given", NOT_LOCAL)
async def test_non_local_clients_get_no_events(given: dict[str, str]) -> None:
    assert (await ask(given)).status == 403


async def test_viewers_are_limited() -> None:
    sidecar = Mock(member=None)
    watch = LivePage(sidecar, lambda: WAITING, Survey(sidecar), controls=False).routes[
        "/live/events"
    ]["GET"]
    request = HttpRequest("GET", "/live/events", "", {"host": "localhost"}, b"", "::1")
    late, *streams = [await opened(await watch(request)) for _ in range(VIEWERS_MAX + 1)]
    async with AsyncExitStack() as stack:
        for stream in streams:
            await anext(await stack.enter_async_context(aclosing(stream)))
        assert (await watch(request)).status == 503
        assert await anext(late, None) is None
    await (await opened(await watch(request))).aclose()


async def test_events_report_that_the_member_has_no_cluster() -> None:
    async with aclosing(await opened(await ask({}))) as events:
        data = json.loads((await anext(events)).removeprefix(b"data: "))
    assert data["rates"] is None
    assert "not in a cluster yet" in data["parts"]["summary"]


@pytest.mark.parametrize(
    "given",
    [*NOT_LOCAL, {"origin": ""}, {"origin": "http://localhost:80"}, {"content-type": "text/plain"}],
)
async def test_only_the_page_itself_may_send_commands(
    given: dict[str, str], leader: AsyncMock
) -> None:
    assert (await ask(OWN | given, DRAIN)).status == 403
    leader.assert_not_called()


@pytest.mark.parametrize(
    ("given", "body", "status", "said"),
    [
        *((each, b'{"text": "a"}', 403, b"message") for each in (*NOT_LOCAL, {"origin": ""})),
        ({}, b'{"text": "\\ud800"}', 400, b"message"),
        ({}, b'{"text": "a"}', 200, NOT_READY.message.encode()),
    ],
)
async def test_a_lookup_needs_the_page_valid_text_and_a_cluster(given, body, status, said) -> None:
    response = await ask(OWN | given, body, controls=False, route="lookup")
    assert (response.status, said in response.body) == (status, True)


async def test_a_lookup_works_without_a_leader(leader: AsyncMock) -> None:
    leader.side_effect = PartiError(Failure(Reason.NO_LEADER, Executed.NO, "none"))
    sidecar = FakeCluster(2).nodes[0].sidecar
    sidecar.table.owner[3] = 1
    lookup = Lookup(sidecar)
    body = b'{"text": "3", "only_partition": true}'
    request = HttpRequest("POST", "", "", {"host": "localhost:5103"} | OWN, body, "::1")
    html = json.loads((await lookup.answer(request)).body)["html"]
    assert "<dt>Owner</dt><dd>m1</dd>" in html
    assert "leader cannot be reached" in html


@pytest.mark.parametrize(
    ("setting", "tls_dir", "status"),
    [("auto", "", 200), ("auto", "tls", 403), ("on", "tls", 200), ("off", "", 403)],
)
async def test_controls_are_off_by_default_with_tls(
    setting: str, tls_dir: str, status: int, leader: AsyncMock
) -> None:
    config = SidecarConfig(data_dir=Path(), tls_dir=tls_dir, page_controls=PageControls(setting))
    assert (await ask(OWN, DRAIN, controls=config.page_accepts_commands)).status == status
    assert leader.called == (status == 200)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (b"drain", b"remove"),
        (b"drain", b"move"),
        (b"0a", b"00"),
        (b"0a", b"\xff"),
        (b"}", b', "partition": -1}'),
        (b"}", b""),
    ],
)
async def test_invalid_commands_are_refused(old: bytes, new: bytes, leader: AsyncMock) -> None:
    assert (await ask(OWN, DRAIN.replace(old, new))).status == 400
    leader.assert_not_called()


async def test_a_command_that_may_have_run_reports_an_unknown_outcome(leader: AsyncMock) -> None:
    leader.side_effect = PartiError(Failure(Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN, "late"))
    assert b"outcome unknown" in (await ask(OWN, DRAIN)).body


async def test_the_newest_moves_of_a_large_table_come_first() -> None:
    table, last = FakeCluster(2, partitions=3_000).nodes[0].sidecar.table, LastMoves()

    def grant(partition: int, member: int, index: int) -> None:
        table.epoch[partition] += 1
        change = PartitionChange(index, 0, Change.GRANTED, member, 1, Cause.DRAIN)
        table.history[partition] += (change,)

    for partition in range(3_000):
        grant(partition, 1, 1)
    assert len(await last.of(table)) == 10
    grant(2_000, 9, 2)
    grant(5, 2, 3)
    found = [(each.partition, each.source, each.target) for each in await last.of(table)]
    assert found[:3] == [(5, "m1", "m2"), (2_000, "m1", "(removed)"), (2_999, "", "m1")]


def test_the_map_shows_owners_targets_and_the_load_from_both_owners_of_a_move() -> None:
    table = draining().table
    table.apply(table.applied_index, 0, Split(3))
    members = [
        admin_pb2.MemberTraffic(load_partition=[0, 1, 99], load_per_s=[30, 1, 500]),
        admin_pb2.MemberTraffic(load_partition=[0], load_per_s=[70]),
    ]
    assert partition_map(table, admin_pb2.GetTrafficReply(members=members)) == {
        "members": ["a-1", "a-2", "a-3"],
        "owners": [0, -1, -1],
        "targets": {0: 1},
        "pins": [],
        "shades": [100, 10, 0],
        "heaviest": 100,
        "unit": "messages/s",
    }


def test_a_member_that_was_not_asked_is_shown_as_neither_healthy_nor_broken() -> None:
    row = MemberRow(
        "m1", f"{1:016x}", "", "voter", is_leader=True, state="ready", partitions_owned=1
    )
    page = ClusterPage("c1", "m1", "ready", 1, 1, 1, 0, 0, (row,))
    old = admin_pb2.MemberTraffic(member_id=1, name="m1", traffic={}, worker_attached=True)
    shown = parts(page, admin_pb2.GetTrafficReply(members=[old]), (), 0)
    assert shown["problems"] == ""
    assert shown["unreported"].startswith("<p>m1: problems unknown")
    assert ">partly unknown<" in shown["summary"]
    assert '"badge ">has a worker' in shown["members"]


@pytest.mark.parametrize(
    ("has_session", "owned", "red", "served"),
    [(False, (2, 0), 1, True), (False, (1, 0), 1, False), (True, (1, 1), 2, False)],
    ids=["dead", "a partition is free", "perhaps only cut off"],
)
def test_the_page_blames_a_dead_member_and_not_the_links_to_it(has_session, owned, red, served):
    rows = tuple(
        MemberRow(f"m{n}", f"{n:016x}", "", "voter", n == 1, "ready", count, n == 1 or has_session)
        for n, count in enumerate(owned, 1)
    )
    link = {"problems": [{"kind": "link fails", "text": "other words", "peer": "m2"}]}
    link["handler_errors_per_s"] = 0
    alive = {"member_id": 1, "name": "m1", "traffic": {}, "worker_attached": True, "health": link}
    silent = {"member_id": 2, "name": "m2", "health": unanswered("m1")}
    traffic = admin_pb2.GetTrafficReply(members=[alive, silent])
    shown = parts(
        ClusterPage("c1", "m1", "ready", 1, 1, 2, 2 - sum(owned), 0, rows), traffic, (), 0
    )
    assert "m2: no answer" in shown["problems"]
    assert (shown["members"].count("badge bad"), "are served" in shown["problems"]) == (red, served)
    assert all((each["text"] in shown["problems"]) == has_session for each in link["problems"])
    assert traffic.members[0].health.problems, "other readers still get the link's error"


@pytest.mark.parametrize(
    "key", [b"a\nb", b"k" * 103, b"\xff\x00", b"\x9b", "\x9b\u202e\U000e0041".encode(), rb"C:\new"]
)
def test_a_key_that_is_copied_from_the_page_is_among_readings_with_different_titles(key) -> None:
    found = [(title, request.key) for title, request in readings(Search(visible(key)))]
    assert key in dict(found).values()
    assert len(dict(found)) == len(found)
    assert [request.key for _, request in readings(Search(key=key))] == [key]


@pytest.mark.parametrize("text", [r"\x41", r"\ud800", r"\Uffffffff", "a\\"])
def test_an_escape_that_the_page_never_shows_is_read_as_typed(text) -> None:
    assert [request.key for _, request in readings(Search(text))] == [text.encode()]
