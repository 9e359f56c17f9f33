"""The views for pages, probes and metrics, on real members in virtual time."""

from types import SimpleNamespace
from typing import cast

import pytest

from parti_kv.limits import RECORD_OVERHEAD_BYTES
from parti_kv.values import SessionId as KvSessionId
from parti_shard.ids import MemberId
from parti_shard.state_machine.commands import Intent, SetIntent
from parti_shard.state_machine.policy import Policy
from parti_sidecar.admin_api.replies import members_view
from parti_sidecar.driver.views import cluster_page, reading
from parti_sidecar.http_api.pages import ClusterPage
from parti_sidecar.metrics.meters import TableMeter
from parti_sidecar.running.member_states import member_state, raft_role, why_not_ready
from parti_sidecar.running.sidecar import RunningSidecar
from tests.parti_kv.kv_commands import put, writes
from tests.parti_shard.member_harness import PARTITIONS, TTL_MS, A, B, C, Harness


@pytest.fixture
def harness() -> Harness:
    found = Harness(A, B, C)
    found.wait(found.settled)
    found.run(2_000)
    return found


def missing(harness: Harness, member: MemberId) -> str:
    return ", ".join(why_not_ready(harness.up(member), harness.clock(member)))


def page_of(harness: Harness, member: MemberId) -> ClusterPage:
    return cluster_page(harness.up(member), "m", member_state(harness.up(member)), harness.now_ms)


def test_a_member_of_no_cluster_shows_that_it_waits() -> None:
    assert "bootstrap this member" in why_not_ready(None, 0)[0]
    page = cluster_page(None, "me", "waiting", 0)
    assert (page.name, page.state, page.cluster_id, page.members) == ("me", "waiting", "", ())


@pytest.mark.slow
def test_readiness_names_everything_that_is_missing(harness: Harness) -> None:
    assert missing(harness, B) == ""
    harness.add(MemberId(9))
    assert missing(harness, MemberId(9)) == "the table has not arrived yet, no session is open"
    harness.cut = {B}
    harness.run(TTL_MS)
    assert "the lease is not live" in missing(harness, B)
    harness.cut.clear()
    harness.wait(lambda: harness.live(B))
    harness.up(B).session.draining = True
    assert missing(harness, B) == "draining"


def test_raft_roles_are_named() -> None:
    harness = Harness(A, policy=Policy(voters_max=3))
    harness.wait(harness.settled)
    harness.join(B, via=A)
    harness.wait(harness.settled)
    assert raft_role(harness.up(A)) == "leader"
    assert raft_role(harness.up(B)) == "learner"
    harness.join(C, via=A)
    harness.wait(lambda: raft_role(harness.up(C)) == "follower")
    harness.cut = {B}
    harness.wait(lambda: raft_role(harness.up(B)) == "pre-candidate")


@pytest.mark.slow
def test_a_killed_member_is_not_ready_until_it_reports_again(harness: Harness) -> None:
    def ready() -> list[bool]:
        leader = harness.up(A)
        sidecar = SimpleNamespace(leader=lambda: A, now_ms=lambda: harness.clock(A))
        return [row.ready for row in members_view(cast("RunningSidecar", sidecar), leader).members]

    assert ready() == [True, True, True]
    harness.crash(C)
    harness.wait(lambda: not harness.up(A).table.members[C].session, 5_000)
    assert ready() == [True, True, False]
    harness.restart(C)
    harness.wait(lambda: ready() == [True, True, True], 10_000)


@pytest.mark.slow
def test_the_page_shows_members_and_partitions(harness: Harness) -> None:
    harness.propose(A, "drain", SetIntent(C, Intent.DRAIN))
    harness.detach(B)
    harness.wait(lambda: set(harness.served_by()) == {A}, 10_000)
    harness.crash(C)
    harness.wait(lambda: not harness.up(A).table.members[C].session, 5_000)
    page = page_of(harness, A)
    assert (page.state, page.cluster_id) == ("ready", "test-cluster")
    assert (page.partitions, page.partitions_free, page.partitions_revoking) == (PARTITIONS, 0, 0)
    assert page.table_index == harness.up(A).table.applied_index
    rows = {row.name: row for row in page.members}
    assert [rows[name].state for name in ("m1", "m2", "m3")] == ["ready", "no worker", "drain"]
    assert [rows[name].partitions_owned for name in ("m1", "m2", "m3")] == [PARTITIONS, 0, 0]
    assert [rows[name].is_leader for name in ("m1", "m2", "m3")] == [True, False, False]
    assert rows["m1"].role == "voter"
    assert rows["m1"].member_id == "0000000000000001"
    assert rows["m1"].address == "host-1"
    harness.propose(A, "back", SetIntent(C, Intent.NONE))
    harness.run(50)
    assert page_of(harness, A).members[2].state == "no session"
    harness.up(B).session.draining = True
    assert page_of(harness, B).state == "draining"


def test_a_reading_counts_what_is_owned_and_what_is_free(harness: Harness) -> None:
    meter = TableMeter(A)
    read = reading(harness.up(A), meter, 0, harness.clock(A))
    owned = [harness.served_by().count(member) for member in (A, B, C)]
    assert (read.partitions, read.partitions_owned, read.partitions_free) == (
        PARTITIONS,
        owned[0],
        0,
    )
    assert sorted(read.member_loads) == sorted(map(float, owned))
    assert (read.is_leader, read.members, read.leader_changes) == (True, 3, 1)
    assert 0 < read.lease_margin_ms <= TTL_MS
    assert read.commit_index == read.applied_index == read.last_index
    assert read.commands_rejected == {}
    follower = reading(harness.up(B), meter, 0, harness.clock(B))
    assert not follower.is_leader
    assert follower.member_loads == ()


@pytest.mark.slow
def test_a_reading_shows_rejected_commands_and_an_expired_lease(harness: Harness) -> None:
    harness.propose(A, "x", SetIntent(MemberId(9), Intent.DRAIN))
    harness.run(50)
    harness.cut = {A}
    harness.run(TTL_MS)
    read = reading(harness.up(A), TableMeter(A), 0, harness.clock(A))
    assert read.commands_rejected == {"unknown_member": 1}
    assert read.lease_margin_ms == 0


def test_a_reading_shows_the_stores_size_and_request_counts(harness: Harness) -> None:
    kv = harness.up(A).kv
    kv.open_session("open", 7, 5_000, harness.clock(A), 5_000)
    kv.write("put", writes(put(b"k", b"value")), harness.clock(A), 5_000)
    kv.keep_alive("keep", (KvSessionId(0),), harness.clock(A))
    harness.run(500)
    store = reading(harness.up(A), TableMeter(A), 4, harness.clock(A)).store
    assert (store.keys, store.revision, store.sessions, store.watchers) == (1, 1, 1, 4)
    assert store.bytes_used == 2 * RECORD_OVERHEAD_BYTES + len(b"kvalue") < store.bytes_max
    assert store.operations["put", "ok"] == store.operations["open_session", "ok"] == 1
    assert store.refused == {"session_over": 1}
    told_elsewhere = reading(harness.up(B), TableMeter(B), 0, harness.clock(B)).store
    assert told_elsewhere.keys == 1
    assert not told_elsewhere.operations
