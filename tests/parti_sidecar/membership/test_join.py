"""A new member asks the known addresses in order until one admits it."""

import asyncio
import logging
import socket
from collections.abc import AsyncIterator, Callable, Iterable

import pytest

from parti_proto import peer_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_shard.ids import MemberId
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.limits import PROTOCOL_VERSION
from parti_sidecar.membership import join as joining
from parti_sidecar.membership import resolver as resolving
from parti_sidecar.membership.join import (
    CannotJoinError,
    Joiner,
    ask,
    join_request,
    refuse_without_cluster,
)
from parti_sidecar.membership.resolver import Resolver
from parti_sidecar.running.sidecar import Admission, Applicant
from tests.parti_operator.virtual_time import run_virtual
from tests.parti_sidecar.stub_sidecar import CLUSTER, FakeCluster, Node, StubSidecar

MINE = "10.0.0.9:5101"
REQUEST = join_request(MemberId(9), name="nine", address=MINE, zone="z", cluster_id="c")
ADMITTED = Admission("c", {})
UNREACHABLE = Failure(Reason.CONNECTION_LOST, Executed.NO, "nobody answers")
NO_CLUSTER = Failure(Reason.NOT_READY, Executed.NO, "not part of a cluster")
Answer = Reason | Failure | Admission | TimeoutError


class FakeResolver(Resolver):
    """Resolves each name to itself, except for the given ones."""

    def __init__(self, **names: tuple[str, ...]) -> None:
        super().__init__()
        self.names = names
        self.resolved = 0
        self.looking_up = ""

    def is_pending(self, name: str) -> bool:
        return name == self.looking_up

    async def resolve(
        self, names: Iterable[str], _timeout_s: float = 0
    ) -> dict[str, tuple[str, ...]]:
        self.resolved += 1
        return {name: self.names.get(name, (name,)) for name in names}


class Script:
    """Answers of the addresses, in the order in which they are asked."""

    def __init__(self, *answers: Answer) -> None:
        self.answers = list(answers)
        self.asked: list[str] = []

    async def ask(
        self, address: str, request: peer_pb2.JoinRequest, _credentials: object, connect_s
    ) -> Admission:
        assert request is REQUEST
        self.asked.append(address)
        answer = self.answers.pop(0)
        if isinstance(answer, Admission):
            return answer
        if isinstance(answer, TimeoutError):
            assert connect_s, f"{address} has had its short try"
            raise answer
        raise PartiError(answer if isinstance(answer, Failure) else no(answer))


def no(reason: Reason) -> Failure:
    return Failure(reason, Executed.NO, "no")


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Callable[..., Script]:
    def set_up(*answers: Answer) -> Script:
        script = Script(*answers)
        monkeypatch.setattr(joining, "ask", script.ask)
        monkeypatch.setattr(joining, "ROUND_AGAIN_FIRST_MS", 0)
        return script

    return set_up


def joiner(*names: str, **resolved: tuple[str, ...]) -> Joiner:
    return Joiner(names, REQUEST, FakeResolver(**resolved))


async def join(*names: str, **resolved: tuple[str, ...]) -> Admission | None:
    return await asyncio.wait_for(joiner(*names, **resolved).admission(), 10)


async def test_the_first_admission_ends_the_round(play: Callable[..., Script]) -> None:
    script = play(Reason.NO_LEADER, ADMITTED)
    assert await join("a", "b", "c") is ADMITTED
    assert script.asked == ["a", "b"]


async def test_an_address_that_is_slow_to_connect_is_asked_last(play) -> None:
    script = play(TimeoutError(), ADMITTED, TimeoutError(), TimeoutError(), *[UNREACHABLE] * 3)
    assert await join("a", "b", "c") is ADMITTED
    assert await joiner("a", "b", "c").announce_address() == dict.fromkeys("abc", UNREACHABLE)
    assert script.asked == list("ababcab")


async def test_transient_refusals_are_retried(play: Callable[..., Script]) -> None:
    refusals = (
        Reason.NOT_READY,
        Reason.NO_LEADER,
        Reason.CONNECTION_LOST,
        Reason.PROPOSAL_DROPPED,
        Reason.DEADLINE_EXCEEDED,
        Reason.OVERLOADED,
    )
    script = play(*refusals, ADMITTED)
    assert await join("a", "b") is ADMITTED
    assert script.asked == ["a", "b", "a", "b", "a", "b", "a"]


async def test_announcing_returns_refusals_only_if_no_address_admits(
    play: Callable[..., Script],
) -> None:
    script = play(Reason.UNKNOWN_MEMBER, ADMITTED, Reason.UNKNOWN_MEMBER, UNREACHABLE)
    asking = joiner("a", "b")
    assert await asking.announce_address() == {}
    assert await asking.announce_address() == {"a": no(Reason.UNKNOWN_MEMBER), "b": UNREACHABLE}
    assert script.asked == ["a", "b", "a", "b"]


async def test_rounds_back_off_up_to_a_limit(
    play: Callable[..., Script], monkeypatch: pytest.MonkeyPatch
) -> None:
    play(*[Reason.NOT_READY] * 8, ADMITTED)
    monkeypatch.setattr(joining, "ROUND_AGAIN_FIRST_MS", 100)
    waits: list[float] = []

    def timeout(seconds: float) -> asyncio.Timeout:
        waits.append(seconds)
        return asyncio.timeout_at(0)

    monkeypatch.setattr("parti_sidecar.membership.join.asyncio.timeout", timeout)
    await joiner("a").admission()
    assert len(waits) == 8
    assert 0.08 <= waits[0] <= 0.12
    assert all(1.2 <= wait <= 1.8 for wait in waits[-3:])


@pytest.mark.parametrize(
    "permanent", [Reason.WRONG_CLUSTER, Reason.PROTOCOL_VERSION, Reason.INVALID_ARGUMENT]
)
async def test_a_permanent_refusal_is_raised(
    play: Callable[..., Script], permanent: Reason
) -> None:
    script = play(UNREACHABLE, permanent)
    with pytest.raises(CannotJoinError, match=f"refused by b: {permanent.name}: no"):
        await join("a", "b")
    assert script.asked == ["a", "b"]


def test_a_suggestion_is_asked_at_once_and_soon_again(play, monkeypatch) -> None:
    script = play(Reason.NO_LEADER, ADMITTED)
    monkeypatch.setattr(joining, "ROUND_AGAIN_FIRST_MS", 100)

    async def main() -> None:
        asking = joiner("missing", missing=())
        admission = asyncio.create_task(asking.admission())
        await asyncio.sleep(20)
        asking.suggest("leader")
        await asyncio.sleep(0.01)
        assert script.asked == ["leader"]
        assert await asyncio.wait_for(admission, 0.2) is ADMITTED

    run_virtual(main())


async def test_a_suggested_address_refuses_permanently_only_if_a_name_leads_to_it(play) -> None:
    script = play(Reason.WRONG_CLUSTER, UNREACHABLE, Reason.WRONG_CLUSTER, ADMITTED)
    asking = joiner("a")
    asking.suggest("wrong")
    assert await asking.admission() is ADMITTED
    assert script.asked == ["wrong", "a"] * 2
    play(Reason.WRONG_CLUSTER)
    asking = joiner("a")
    asking.suggest("a")
    with pytest.raises(CannotJoinError, match="WRONG_CLUSTER"):
        await asking.admission()


@pytest.mark.parametrize(
    "answers", [(NO_CLUSTER, Reason.NO_LEADER), (Reason.NO_LEADER, NO_CLUSTER)]
)
async def test_a_cluster_at_a_suggested_or_a_named_address_prevents_a_bootstrap(play, answers):
    play(*answers)
    asking = joiner("a")
    asking.suggest("b")
    with pytest.raises(PartiError) as refused:
        await asking.stop_for_bootstrap()
    assert refused.value.failure.reason is Reason.CONFLICT


async def test_a_pod_of_another_cluster_does_not_end_the_search(
    play: Callable[..., Script],
) -> None:
    """A StatefulSet recreated under its old name finds the old pods for a while."""
    script = play(
        Reason.WRONG_CLUSTER, NO_CLUSTER, UNREACHABLE, NO_CLUSTER, Reason.NO_LEADER, ADMITTED
    )
    assert await join("a", "b") is ADMITTED
    assert len(script.asked) == 6


async def test_every_address_is_asked_once_except_the_members_own(
    play: Callable[..., Script],
) -> None:
    script = play(Reason.NO_LEADER, Reason.NO_LEADER, ADMITTED)
    resolved = ("10.0.0.1:5101", MINE, "10.0.0.2:5101", "10.0.0.3:5101")
    found = await join(
        "zero", "one", "nine", "missing", "all",
        zero=("10.0.0.1:5101",), one=("10.0.0.2:5101",), nine=(MINE,), missing=(), all=resolved,
    )  # fmt: skip
    assert found is ADMITTED
    assert script.asked == ["10.0.0.1:5101", "10.0.0.2:5101", "10.0.0.3:5101"]


async def test_the_members_own_address_is_also_recognized_by_name(
    play: Callable[..., Script], monkeypatch: pytest.MonkeyPatch
) -> None:
    script = play()
    request = join_request(MemberId(9), name="n", address="nine", zone="", cluster_id="")
    monkeypatch.setitem(globals(), "REQUEST", request)
    resolver = FakeResolver(nine=("10.0.0.9:5101",), all=("10.0.0.9:5101",))
    alone = Joiner(["nine", "all"], request, resolver)
    asking = asyncio.ensure_future(alone.admission())
    async with asyncio.timeout(10):
        while resolver.resolved < 3:  # noqa: ASYNC110  # polls a counter
            await asyncio.sleep(0)
    asking.cancel()
    assert not script.asked


async def test_a_name_without_an_address_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    asking = joiner("misspelt", misspelt=())
    with caplog.at_level(logging.INFO):
        for _round in range(2):
            assert await asking.announce_address() == {}
    (told,) = caplog.records
    assert told.message == "cannot join yet, trying again"
    assert "misspelt" in str(vars(told))


# --- bootstrapping instead of joining


async def test_no_join_requests_are_sent_after_stop_for_bootstrap(
    play: Callable[..., Script],
) -> None:
    script = play(NO_CLUSTER, UNREACHABLE, Reason.WRONG_CLUSTER)
    asked = joiner("a", "b", "c")
    await asked.stop_for_bootstrap()
    await asked.stop_for_bootstrap()
    assert await asked.admission() is None
    assert script.asked == ["a", "b", "c"]


@pytest.mark.parametrize(
    "answer",
    [
        no(Reason.NO_LEADER),
        no(Reason.CONFLICT),
        no(Reason.PROPOSAL_DROPPED),
        Failure(Reason.CONNECTION_LOST, Executed.UNKNOWN, "lost"),
        Failure(Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN, "late"),
    ],
    ids=lambda failure: f"{failure.reason.name}-{failure.executed.name}",
)
async def test_bootstrap_is_refused_if_a_cluster_may_exist(
    play: Callable[..., Script], answer: Failure
) -> None:
    play(NO_CLUSTER, answer, ADMITTED)
    asked = joiner("a", "b")
    with pytest.raises(PartiError, match="b may already belong"):
        await asked.stop_for_bootstrap()
    assert await asked.admission() is ADMITTED


async def test_bootstrap_is_refused_while_a_name_is_being_resolved(
    play: Callable[..., Script],
) -> None:
    """A name on a slow DNS server may belong to a cluster."""
    play(NO_CLUSTER, NO_CLUSTER)
    resolver = FakeResolver(slow=())
    resolver.looking_up = "slow"
    asked = Joiner(["a", "slow"], REQUEST, resolver)
    with pytest.raises(PartiError, match="slow is still being looked up"):
        await asked.stop_for_bootstrap()
    assert not asked.may_bootstrap
    resolver.looking_up = ""
    await asked.stop_for_bootstrap()


@pytest.mark.parametrize(
    ("names", "suggested_at_s", "lookup_s", "admitted_at_s"),
    [
        (["hangs.test:1", "10.0.0.1:1"], None, 0, 0.25),
        (["hangs.test:1"], 0.6, 0, 0.75),
        (["hangs.test:1", "slow.test:1"], None, 1.4, 1.5),
        (["slow.test:1"], None, 1.4, 1.4),
    ],
)
def test_a_hanging_lookup_delays_no_other_address(
    play, monkeypatch, names, suggested_at_s, lookup_s, admitted_at_s
):
    async def addresses_of(name):
        await asyncio.sleep({"hangs.test:1": 60, "slow.test:1": lookup_s}.get(name, 0))
        return (name.replace("slow.test", "10.0.0.1"),)

    async def admitted():
        loop, asked = asyncio.get_running_loop(), Joiner(names, REQUEST)
        began_s = loop.time()
        if suggested_at_s:
            loop.call_later(suggested_at_s, asked.suggest, "10.0.0.1:1")
        assert await asked.admission() is ADMITTED
        return loop.time() - began_s

    script = play(ADMITTED)
    monkeypatch.setattr(resolving, "addresses_of", addresses_of)
    assert run_virtual(admitted()) == pytest.approx(admitted_at_s, abs=0.02)
    assert script.asked == ["10.0.0.1:1"]


async def test_an_admission_in_the_last_round_before_bootstrap_is_kept(
    play: Callable[..., Script],
) -> None:
    play(ADMITTED)
    asked = joiner("a")
    with pytest.raises(PartiError, match="admitted to cluster c"):
        await asked.stop_for_bootstrap()
    assert await asked.admission() is ADMITTED


# --- over gRPC


@pytest.fixture
async def cluster() -> AsyncIterator[FakeCluster]:
    found = FakeCluster()
    await found.start()
    try:
        yield found
    finally:
        await found.stop()


async def test_a_real_member_receives_every_field_of_the_request(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = cluster.nodes[0]
    request = join_request(MemberId(9), name="nine", address=MINE, zone="z", cluster_id=CLUSTER)
    heard: list[Applicant] = []

    async def admit(applicant: Applicant) -> Admission:
        heard.append(applicant)
        return Admission(CLUSTER, {MemberId(1): "10.0.0.1:5101"}, 2)

    monkeypatch.setattr(node.sidecar, "admit", admit)
    assert await ask(node.bound.peer, request) == Admission(
        CLUSTER, {MemberId(1): "10.0.0.1:5101"}, 2
    )
    said = Applicant(MemberId(9), "nine", MINE, "z", CLUSTER, PROTOCOL_VERSION, level=NEWEST_LEVEL)
    assert heard == [said]


async def failure_of_asking(address: str) -> Failure:
    with pytest.raises(PartiError) as caught:
        await ask(address, REQUEST)
    return caught.value.failure


async def test_a_request_to_an_absent_member_is_not_executed() -> None:
    gone = FakeCluster()
    await gone.start()
    dead_address = gone.nodes[0].bound.peer
    await gone.stop()
    failure = await failure_of_asking(dead_address)
    assert (failure.reason, failure.executed) == (Reason.CONNECTION_LOST, Executed.NO)


async def test_a_peer_that_accepts_and_stays_silent_may_belong_to_a_cluster(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It may be frozen or reject the certificate, so bootstrapping beside it is unsafe."""
    monkeypatch.setattr(joining, "CONNECT_TIMEOUT_S", 0.2)
    monkeypatch.setattr(joining, "ASK_TIMEOUT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        host, port = silent.getsockname()
        failure = await asyncio.wait_for(failure_of_asking(f"{host}:{port}"), 5)
    assert (failure.reason, failure.executed) == (Reason.CONNECTION_LOST, Executed.UNKNOWN)


async def test_a_short_try_of_a_silent_peer_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(TimeoutError):
        await ask(f"127.0.0.1:{silent.getsockname()[1]}", REQUEST, None, 0.05)


async def test_a_member_without_a_cluster_says_so_at_once() -> None:
    node = Node(StubSidecar(me=MemberId(1), table=None))
    await node.start()
    failure = await failure_of_asking(node.bound.peer)
    await node.stop()
    assert failure == Failure(Reason.NOT_READY, Executed.NO, "this member is not part of a cluster")


async def test_a_member_about_to_bootstrap_answers_conflict(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = Node(StubSidecar(me=MemberId(1), table=None))
    founder = joiner("a")
    founder.may_bootstrap = True

    async def admit(_applicant: Applicant) -> Admission:
        refuse_without_cluster(founder, MemberId(8))

    monkeypatch.setattr(node.sidecar, "admit", admit)
    await node.start()
    failure = await failure_of_asking(node.bound.peer)
    await node.stop()
    assert (failure.reason, failure.executed) == (Reason.CONFLICT, Executed.NO)


async def test_a_follower_without_a_leader_knows_its_cluster(cluster: FakeCluster) -> None:
    cluster.nodes[0].sidecar.leader_is = MemberId(0)
    failure = await failure_of_asking(cluster.nodes[0].bound.peer)
    assert (failure.reason, failure.message) == (
        Reason.WRONG_CLUSTER,
        f"this is cluster {CLUSTER}",
    )
