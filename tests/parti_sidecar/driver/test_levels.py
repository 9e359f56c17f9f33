"""After the level is raised, older members are refused and the disk records the level."""

from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest

from parti_common.kube.clusters import OLDEST_RELEASE, OLDEST_RELEASE_LEVEL, release_of
from parti_common.version import VERSION
from parti_proto import admin_pb2
from parti_shard.errors import PartiError, Reason
from parti_shard.ids import MemberId
from parti_shard.levels import LEVELS, NEWEST_LEVEL, OLDEST_LEVEL
from parti_shard.limits import PROTOCOL_VERSION
from parti_shard.state_machine.policy import Policy, Strategy
from parti_sidecar.admin_api.levels import level_reply, raise_ordered
from parti_sidecar.admin_api.splits import check_level
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.running.peers import PeerHandshake
from tests.parti_sidecar.driver_harness import DriverHarness, Run, applicant, drivers
from tests.support.memory_storage import MemoryStorage
from tests.support.waiting import until

ME, TWO = MemberId(1), MemberId(2)
WORDS = "this cluster is at level 2: run parti 0.15 or later here"


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    async with drivers(monkeypatch) as found:
        yield found


def hello(to: MemberId, sender: MemberId, level: int) -> PeerHandshake:
    return PeerHandshake(PROTOCOL_VERSION, "c", sender, to, "", level=level, version=VERSION)


def all_say(harness: DriverHarness, level: int) -> None:
    for me, driver in harness.running.items():
        for other in harness.running.keys() - {me}:
            driver.peer_heard(hello(me, other, level))


async def raised(harness: DriverHarness) -> Run:
    run = await harness.found(2)
    all_say(harness, 2)
    await run.driver.propose(raise_ordered(run.member))
    await until(lambda: all(each.member.table.level == 2 for each in harness.runs.values()))
    return run


async def test_the_level_rises_automatically_when_all_members_support_it(
    harness: DriverHarness,
) -> None:
    settings = {"level_after_ms": 0, "initial_level": NEWEST_LEVEL - 1}
    run = await harness.start(1, bootstrap=True, cluster_id="c", **settings)
    await until(lambda: run.member.table.level == NEWEST_LEVEL)


async def test_a_new_cluster_starts_at_the_newest_level_by_default(harness: DriverHarness) -> None:
    default = SidecarConfig(data_dir=Path("unused")).initial_level
    run = await harness.start(1, bootstrap=True, cluster_id="c", initial_level=default)
    assert (run.member.table.level, run.member.store.level) == (NEWEST_LEVEL, NEWEST_LEVEL)
    await harness.stop(1)
    assert MemoryStorage(harness.disks[ME], ME).load().identity.level == NEWEST_LEVEL


async def test_no_cluster_is_founded_with_a_strategy_above_its_level(
    harness: DriverHarness,
) -> None:
    run = await harness.start(1, initial_level=6)
    with pytest.raises(PartiError, match="ordinal needs level 7: remove initial_level"):
        await run.driver.membership.bootstrap("c", 4, Policy(strategy=Strategy.ORDINAL), 0)
    assert not run.driver.membership.cluster_id


async def test_every_member_stores_the_new_level_at_once(harness: DriverHarness) -> None:
    await raised(harness)
    for member, run in harness.runs.items():
        await run.driver.stop()
        assert MemoryStorage(harness.disks[member], member).load().identity.level == 2


async def test_a_member_below_the_level_is_refused_with_the_version_to_run(
    harness: DriverHarness,
) -> None:
    run = await raised(harness)
    assert run.driver.check_handshake(hello(ME, TWO, 2)) is None
    refused = run.driver.check_handshake(hello(ME, TWO, 1))
    assert refused is not None
    assert (refused.reason, refused.message) == (Reason.PROTOCOL_VERSION, WORDS)
    with pytest.raises(PartiError, match=WORDS):
        await run.driver.membership.admit(applicant(5))
    await run.driver.membership.admit(msgspec.structs.replace(applicant(5), level=2))
    with pytest.raises(PartiError, match=WORDS):
        run.driver.peer_answered(TWO, 1)
    run.driver.peer_answered(TWO, 2)


async def test_a_member_that_names_no_version_is_refused_with_the_remedy(harness, caplog) -> None:
    run = await harness.found()
    unnamed = PeerHandshake(PROTOCOL_VERSION, "c", TWO, ME, "m2:5101", level=NEWEST_LEVEL)
    for _ in range(2):
        failure = run.driver.check_handshake(unnamed)
        assert failure.reason is Reason.PROTOCOL_VERSION
        assert all(words in failure.message for words in ("m2:5101", "0.15 first"))
    assert caplog.text.count("refused a member of an old release") == 1
    assert LocalPeer("c", TWO, "").handshake(ME).version == VERSION
    assert run.driver.check_handshake(msgspec.structs.replace(unnamed, version=VERSION)) is None


def test_the_members_and_the_operator_agree_on_the_oldest_release() -> None:
    assert OLDEST_LEVEL == OLDEST_RELEASE_LEVEL
    assert release_of(LEVELS[OLDEST_LEVEL].version) == OLDEST_RELEASE


async def test_a_split_is_refused_until_level_2(harness: DriverHarness) -> None:
    run = await harness.found()
    with pytest.raises(PartiError, match="a split needs level 2"):
        check_level(run.member.table)
    await run.driver.propose(raise_ordered(run.member))
    check_level(run.member.table)


async def test_a_refused_raise_names_the_blocking_members(harness: DriverHarness) -> None:
    run = await harness.found(2)
    with pytest.raises(PartiError, match="m2 has not announced its level yet") as refused:
        raise_ordered(run.member)
    assert refused.value.failure.reason is Reason.CONFLICT
    run.driver.peer_heard(hello(ME, TWO, 1))
    with pytest.raises(PartiError, match=r"m2 runs an older program: run parti 0\.15 or later"):
        raise_ordered(run.member)
    all_say(harness, 2)
    assert raise_ordered(run.member).level == 2


async def test_a_follower_adopts_its_leaders_level_timer(harness: DriverHarness) -> None:
    run = await harness.found(2)
    other = harness.runs[TWO]
    assert other.driver.able_for_ms() == 0, "only a leader knows"
    assert run.driver.able_for_ms() >= 0
    other.driver.peer_able_for(MemberId(9), 70_000)
    assert other.member.leadership.level_upgrade.able_for_ms(other.driver.now_ms()) < 70_000
    other.driver.peer_able_for(ME, 70_000)
    assert other.member.leadership.level_upgrade.able_for_ms(other.driver.now_ms()) >= 70_000


async def test_the_level_reply_shows_the_next_level_until_the_newest(
    harness: DriverHarness,
) -> None:
    run = await harness.found()
    reply = level_reply(run.member, [], run.driver.now_ms())
    assert (reply.level, reply.next_level) == (1, 2)
    assert 0 < reply.raised_in_ms <= 3_600_000
    assert reply.brings
    for _ in range(NEWEST_LEVEL - 1):
        await run.driver.propose(raise_ordered(run.member))
    assert level_reply(run.member, [], 0) == admin_pb2.GetLevelReply(level=NEWEST_LEVEL)
    with pytest.raises(PartiError, match=f"level {NEWEST_LEVEL} is the newest"):
        raise_ordered(run.member)
