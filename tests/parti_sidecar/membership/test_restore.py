"""Backups of running drivers, and the clusters that are restored from them."""

import asyncio
import threading
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from parti_common.backups import locations
from parti_common.formats.backups import decode_backup, encode_backup
from parti_kv.commands import Op
from parti_kv.values import Status
from parti_proto import admin_pb2
from parti_raft.replica.values import RestoredState
from parti_shard.errors import PartiError, Reason
from parti_shard.ids import Epoch, MemberId, PartitionId
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.state_machine.cluster_machine import split_snapshot
from parti_shard.state_machine.commands import Pin, Raise, SetPolicy, Split
from parti_shard.state_machine.forced_quorum import EPOCHS_SKIPPED
from parti_shard.state_machine.policy import LoadBy, Policy
from parti_shard.state_machine.table_codec import decode_state
from parti_sidecar.admin_api import backups
from parti_sidecar.admin_api.backups import Backups
from parti_sidecar.config.sources import dump_config, load_config, parse_arguments
from parti_sidecar.kv_api.calls import KvCalls, Once, Write
from parti_sidecar.membership.forced_quorum import Order, execute_order
from parti_sidecar.membership.initial_state import resumed
from parti_sidecar.membership.restore import RestoreRefusedError
from tests.parti_sidecar.driver_harness import DriverHarness, Run, drivers, refusal
from tests.support.memory_storage import MemoryStorage
from tests.support.waiting import until


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[DriverHarness]:
    async with drivers(monkeypatch) as found:
        yield found


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "saved.backup"


async def save(run: Run, file: Path) -> None:
    chunks: list[bytes] = []

    async def write(chunk: admin_pb2.BackupChunk) -> None:
        chunks.append(chunk.data)

    await Backups(run.driver).stream(write)
    await asyncio.to_thread(file.write_bytes, b"".join(chunks))


async def restore(harness: DriverHarness, member: int, file: Path, **settings: Any) -> Run:
    given = {"bootstrap": True, "restore": str(file), "partitions": 0} | settings
    run = await harness.start(member, **given)
    await until(lambda: not run.driver.why_not_ready())
    return run


async def put(run: Run, key: bytes, value: bytes = b"v") -> int:
    return (await KvCalls(run.driver).write(Write(Op.PUT, key, value), 0)).revision


async def lock(run: Run) -> tuple[int, int]:
    """Acquire a free lock in a new session; return the session and the token."""
    calls = KvCalls(run.driver)
    session = await calls.open_session(1, 60_000, 0)
    held = await calls.write(Write(Op.ACQUIRE, b"lock"), 0, Once(session))
    assert held.status is Status.OK
    return session, held.revision


async def force_quorum(harness: DriverHarness, run: Run) -> int:
    """Stop the member, force a new quorum on its disk, and return its highest epoch."""
    me, order = run.driver.me, Order(run.member.table.cluster_id, 1)
    await harness.stop(me)
    storage = MemoryStorage(harness.disks[me], me)
    execute_order(storage, storage.load(), order)
    storage.close()
    storage = MemoryStorage(harness.disks[me], me)
    state: RestoredState = resumed(storage, storage.load())
    assert state.snapshot is not None
    return max(decode_state(split_snapshot(state.snapshot.data)[0]).epoch)


async def test_keys_and_policy_survive_but_members_pins_and_locks_do_not(
    harness: DriverHarness, file: Path
) -> None:
    old = await harness.found()
    policy = Policy(rebalance=False, voters_max=5)
    await old.driver.propose(SetPolicy(policy))
    await old.driver.propose(Pin(PartitionId(0), old.driver.me))
    await put(old, b"\xff\0key", b"\0\xfe")
    old_session, _ = await lock(old)
    await save(old, file)
    later_session = await KvCalls(old.driver).open_session(2, 60_000, 0)
    later_revision = await put(old, b"later")

    new = await restore(harness, 2, file, cluster_id="new")
    table, store = new.member.table, new.member.store
    assert (table.cluster_id, table.partitions, table.policy) == ("new", 8, policy)
    assert (list(table.members), table.pins) == ([2], {})
    assert (len(store), store.get(b"\xff\0key")) == (1, old.member.store.get(b"\xff\0key"))
    session, token = await lock(new)
    assert session > later_session > old_session
    assert later_revision < token < 2**53
    store.check_invariants()


async def test_epochs_rise_across_forced_quorums_and_repeated_restores(
    harness: DriverHarness, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_ns = time.time_ns()
    monkeypatch.setattr(time, "time_ns", lambda: now_ns)
    run = await harness.found()
    await save(run, file)
    revision = 0
    for member in (2, 3, 4):
        before = max(run.member.table.epoch)
        now_ns += 60 * 10**9
        highest = await force_quorum(harness, run)
        assert highest - before == (EPOCHS_SKIPPED if member == 2 else 60 * 10**6)
        now_ns += 10**9
        run = await restore(harness, member, file)
        assert highest < min(run.member.table.epoch) < 2**53
        assert run.member.store.revision > revision
        revision = await put(run, b"key")


async def test_a_backup_of_a_lower_level_is_restored_at_the_initial_level(
    harness: DriverHarness, file: Path
) -> None:
    old = await harness.found()
    revision = await put(old, b"key")
    await save(old, file)
    run = await restore(harness, 2, file, initial_level=NEWEST_LEVEL)
    assert (run.member.table.level, run.member.store.level) == (NEWEST_LEVEL, NEWEST_LEVEL)
    assert await put(run, b"key") > revision


async def test_patience_and_load_by_are_restored_unless_a_setting_differs_from_its_default(
    harness: DriverHarness, file: Path
) -> None:
    saved = {"initial_level": NEWEST_LEVEL, "move_patience_ms": 7, "load_by": LoadBy.TIME}
    old = await harness.start(1, bootstrap=True, cluster_id="c", **saved)
    await until(lambda: not old.driver.why_not_ready())
    await save(old, file)
    policy = (await restore(harness, 2, file, move_patience_ms=9)).member.table.policy
    assert (policy.move_patience_ms, policy.load_by) == (9, LoadBy.TIME)


async def test_the_level_and_a_split_in_progress_survive_a_restore_and_a_restart(
    harness: DriverHarness, file: Path
) -> None:
    old = await harness.found()
    await old.driver.propose(Raise(2))
    await old.driver.propose(Split(16))
    old.member.table.splits.divide(PartitionId(1), Epoch(1))
    old.member.table.skip_epochs(1)
    await save(old, file)
    await restore(harness, 2, file)
    await harness.stop(2)
    assert MemoryStorage(harness.disks[MemberId(2)], MemberId(2)).load().identity.level == 2

    other = await restore(harness, 3, file)
    await harness.stop(3)
    await asyncio.to_thread(file.unlink)  # a member with state does not read the file
    table = (await restore(harness, 3, file)).member.table
    assert table.cluster_id == other.member.table.cluster_id
    assert (table.level, table.splits.counts, table.splits.born) == (2, [8, 16], {9: 1})
    assert table.splits.pending == set(range(8)) - {1}


async def test_a_joining_member_restores_only_when_asked_to_bootstrap(
    harness: DriverHarness, file: Path
) -> None:
    old = await harness.found()
    await put(old, b"key")
    await save(old, file)
    await harness.stop(1)
    first = await harness.start(2, join=("127.0.0.1:1",), restore=str(file))
    bootstrap = first.driver.membership.bootstrap
    assert (await refusal(bootstrap("new", 4, Policy(), 400)))[0] is Reason.INVALID_ARGUMENT
    for _ in range(2):
        assert await bootstrap("new", 8, Policy(voters_max=1), 400) == "new"
    second = await harness.start(3, join=("127.0.0.1:6002",), restore="/no/such/file")
    await until(lambda: not second.driver.why_not_ready())
    assert second.member.store.get(b"key") == old.member.store.get(b"key")
    assert second.member.table.policy.voters_max == 1


@pytest.mark.parametrize(
    ("changed", "settings", "cause"),
    [
        ({}, {"cluster_id": "c"}, "another cluster_id"),
        ({}, {"partitions": 64}, "has 8 partitions.* is 64"),
        ({}, {"restore": "/no/such/file"}, "cannot read /no/such/file"),
        ({"store_bytes": 33 << 20}, {}, "kv_bytes_max is 33554432"),
        ({"level": NEWEST_LEVEL + 1, "version": "9.0"}, {}, "parti 9.0 or newer"),
        ({"taken_unix_ms": 2**42}, {}, "clock"),
        ({"highest_epoch": 2**53}, {}, "clock"),
        ({"revision": 2**53}, {}, "clock"),
        (None, {}, "damaged"),
    ],
)
async def test_an_unfit_backup_is_refused_before_anything_is_written(
    harness: DriverHarness, file: Path, changed: Any, settings: Any, cause: str
) -> None:
    await save(await harness.found(), file)
    summary, state = decode_backup(await asyncio.to_thread(file.read_bytes), "")
    kept = bytes(state[:-1] if changed is None else state)
    data = b"".join(encode_backup(replace(summary, **changed or {}), [kept]))
    await asyncio.to_thread(file.write_bytes, data)
    with pytest.raises(RestoreRefusedError, match=cause):
        await restore(harness, 2, file, **settings)
    await harness.stop(2)
    stored = MemoryStorage(harness.disks[MemberId(2)], MemberId(2)).load()
    assert (stored.identity.cluster_id, stored.snapshot) == ("", None)


async def test_an_optional_restore_starts_empty_once_and_then_restores(
    harness: DriverHarness, tmp_path: Path
) -> None:
    first = await restore(harness, 1, tmp_path, restore_optional=True)
    assert (len(first.member.store), first.member.table.partitions) == (0, 64)
    await put(first, b"key")
    await save(first, tmp_path / "parti-20200101T000000Z.backup")
    second = await restore(harness, 2, tmp_path, restore_optional=True)
    await save(second, tmp_path / "parti-20210101T000000Z.backup")
    third = await restore(harness, 3, tmp_path, restore_optional=True)
    assert third.member.store.get(b"key") == first.member.store.get(b"key")


async def test_an_empty_directory_is_refused_unless_the_restore_is_optional(
    harness: DriverHarness, tmp_path: Path
) -> None:
    with pytest.raises(RestoreRefusedError, match="has no file"):
        await restore(harness, 1, tmp_path)


async def test_a_cluster_starts_empty_only_where_no_backup_was_saved(
    harness: DriverHarness, tmp_path: Path
) -> None:
    async def bootstrap(member: int, folder: Path) -> Run:
        run = await harness.start(member, restore_check=str(folder))
        await run.driver.membership.bootstrap(f"c{member}", 8, None, 400)
        await until(lambda: not run.driver.why_not_ready())
        return run

    first = await bootstrap(1, folder := tmp_path / "orders")
    folder.mkdir()
    (folder / "carts.dump").write_text("not a backup")
    await bootstrap(2, folder)
    await save(first, folder / "parti-20200101T000000Z.backup")
    with pytest.raises(RestoreRefusedError, match=r"parti-20200101.*spec\.restore"):
        await bootstrap(3, folder)
    with pytest.raises(RestoreRefusedError, match="cannot tell"):
        await bootstrap(4, tmp_path / "not-mounted" / "orders")


@pytest.mark.parametrize(("keys", "optional"), [(0, False), (1, False), (1, True)])
async def test_the_backup_of_a_cluster_that_came_back_empty_is_refused(
    harness: DriverHarness, tmp_path: Path, keys: int, *, optional: bool
) -> None:
    for member, count in ((1, 1), (2, keys)):
        run = await harness.start(member, bootstrap=True, cluster_id=f"c{member}")
        await until(lambda run=run: not run.driver.why_not_ready())
        if count:
            await put(run, b"key")
        await save(run, tmp_path / f"parti-202{member}0101T000000Z.backup")
    with pytest.raises(RestoreRefusedError, match=r"not restored from .*20210101.*cluster c1"):
        await restore(harness, 3, tmp_path, restore_optional=optional)


async def test_a_download_that_outlasts_a_bootstrap_call_serves_the_next_one(
    harness: DriverHarness, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await save(await harness.found(), file)
    read, reads, arrived = locations.read, [], threading.Event()

    def slow_read(text: str) -> locations.Found:
        reads.append(text)
        assert arrived.wait(30)
        return read(text)

    monkeypatch.setattr(locations, "read", slow_read)
    bootstrap = (await harness.start(2, restore=str(file))).driver.membership.bootstrap
    call = asyncio.create_task(bootstrap("new", 8, None, 400))
    await until(lambda: reads)
    call.cancel()
    await asyncio.wait([call])
    arrived.set()
    assert (await bootstrap("new", 8, None, 400), len(reads)) == ("new", 1)


def test_the_default_partition_count_does_not_apply_to_a_restore() -> None:
    arguments = parse_arguments(["--data-dir", "data"], "")
    config = load_config(arguments, {"PARTI_RESTORE": "file"})
    assert config.partitions == 0
    assert "\npartitions:" not in dump_config(config)
    given = {"PARTI_RESTORE": "file", "PARTI_PARTITIONS": "64"}
    assert load_config(arguments, given).partitions == 64


async def test_a_backup_omits_writes_made_while_it_is_streamed(harness: DriverHarness) -> None:
    run = await harness.found()
    await put(run, b"key", b"before" * 100_000)
    chunks: list[bytes] = []

    async def write(chunk: admin_pb2.BackupChunk) -> None:
        chunks.append(chunk.data)
        await put(run, b"key", b"newer")

    await Backups(run.driver).stream(write)
    assert max(map(len, chunks)) == backups.CHUNK_BYTES_MAX
    assert b"before" * 100_000 in b"".join(chunks)
    assert b"newer" not in b"".join(chunks)


async def test_a_member_without_a_quorum_refuses_a_backup(
    harness: DriverHarness, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backups, "READ_TIMEOUT_MS", 50)
    await harness.found(2)
    harness.cut.add(MemberId(2))
    with pytest.raises(PartiError):
        await save(harness.runs[MemberId(2)], file)


async def test_a_caller_that_disconnects_is_not_an_internal_error(harness: DriverHarness) -> None:
    async def closed(_chunk: admin_pb2.BackupChunk) -> None:
        raise RuntimeError("gRPC raises private exception classes")

    service = Backups((await harness.found()).driver)
    assert (await refusal(service.stream(closed)))[0] is Reason.CONNECTION_LOST


async def test_unread_backups_are_limited_in_number_and_time(
    harness: DriverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backups, "SAVE_S_MAX", 0.05)
    service = Backups((await harness.found()).driver)

    async def never_read(_chunk: admin_pb2.BackupChunk) -> None:
        await asyncio.Event().wait()

    for _ in range(2):
        found = await asyncio.gather(*(refusal(service.stream(never_read)) for _ in range(3)))
        late = Reason.DEADLINE_EXCEEDED
        assert [reason for reason, _ in found] == [late, late, Reason.OVERLOADED]
