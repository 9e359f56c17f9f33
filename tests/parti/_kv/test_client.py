"""`client.kv`, locks and elections against a sidecar with the real store."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

import parti
from parti import _limits as limits
from parti import kv
from parti._kv.sessions import Session
from parti_sidecar.kv_api import stream
from tests.parti.real_sidecar import Sidecar, sidecar
from tests.support.waiting import until


@pytest.fixture
async def harness(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Sidecar]:
    async with sidecar(monkeypatch) as made:
        yield made


@pytest.fixture
async def client(harness: Sidecar) -> AsyncIterator[parti.Client]:
    async with parti.Client(harness.address) as opened:
        yield opened


async def test_stale_reads_share_frames_and_pass_reads_that_wait_for_a_leader(
    harness: Sidecar, client: parti.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    await client.kv.put("k", "v")
    frames, received = [], stream.KvStream.received
    monkeypatch.setattr(stream.KvStream, "received", lambda *x: frames.append(x[1]) or received(*x))
    monkeypatch.setattr(type(harness.driver.member.kv), "read", lambda *_: None)
    monkeypatch.setattr(stream, "REQUESTS_OPEN_MAX", 1)
    waiting = asyncio.ensure_future(client.kv.get("k"))
    await until(lambda: any(frame.read_id for frame in frames))
    entries = await asyncio.gather(*(client.kv.get("k", stale=True) for _ in range(100)))
    assert entries == [kv.Entry(b"v", 1, 1)] * 100
    assert [len(frame.read_id) for frame in frames if frame.stale] == [100]
    assert waiting.cancel()
    await asyncio.wait({waiting})


async def test_put_get_delete(client: parti.Client) -> None:
    assert await client.kv.get("k") is None
    assert await client.kv.put("k", "v") == 1
    assert await client.kv.get(b"k") == kv.Entry(b"v", 1, 1)
    assert await client.kv.get("k", stale=True) == kv.Entry(b"v", 1, 1)
    assert await client.kv.delete("k") is True
    assert await client.kv.delete("k") is False
    assert await client.kv.get("k", stale=True) is None


async def test_compare_and_set(client: parti.Client) -> None:
    assert await client.kv.cas("k", "v", expect=0) == kv.CasResult(ok=True, revision=1)
    refused = await client.kv.cas("k", "w", expect=0)
    assert not refused
    assert refused.revision == 1
    assert await client.kv.cas("k", None, expect=1)
    assert not await client.kv.cas("k", None, expect=1)


@pytest.mark.parametrize("expect", [-1, 1 << 64])
async def test_an_invalid_revision_fails_only_its_own_write(
    client: parti.Client, expect: int
) -> None:
    with pytest.raises(parti.NotExecuted, match="invalid revision"):
        await client.kv.cas("k", "v", expect=expect)
    assert await client.kv.put("k", "v") == 1


@pytest.mark.slow
async def test_transactions(client: parti.Client) -> None:
    await client.kv.put("a", "1")
    result = await client.kv.txn(
        [kv.Compare("a", value="1"), kv.Compare("b", revision=0)],
        [kv.Put("b", "2"), kv.Get("b"), kv.Delete("a")],
        [kv.Get("a")],
    )
    assert result
    assert result.actions[1].value == b"2"
    again = await client.kv.txn([kv.Compare("a", "!=", value="x")], [], [kv.Get("a")])
    assert again.succeeded
    created = await client.kv.txn([kv.Compare("b", "<", created=2)], [], [kv.Get("b")])
    assert not created
    assert created.actions[0].value == b"2"


def test_a_compare_needs_one_operand_and_a_valid_relation() -> None:
    with pytest.raises(ValueError, match="exactly one"):
        kv.Compare("a").message()
    with pytest.raises(ValueError, match="invalid relation"):
        kv.Compare("a", "=", revision=1).message()


async def test_ranges(client: parti.Client) -> None:
    keys = [b"a/%04d" % number for number in range(1_500)]
    await asyncio.gather(*(client.kv.put(key, "v") for key in [*keys, b"b"]))
    found = [item.key async for item in client.kv.range("a/", keys_only=True)]
    assert found == keys
    page = await client.kv.page("a/", after=keys[9], limit=2, stale=True)
    assert [item.key for item in page.items] == keys[10:12]
    assert page.more


@pytest.mark.parametrize("key", ["", "k" * 1025])
async def test_keys_have_bounds(client: parti.Client, key: str) -> None:
    for call in (client.kv.get(key), client.kv.put(key, ""), client.kv.delete(key)):
        with pytest.raises(parti.NotExecuted):
            await call


async def test_a_prefix_or_a_position_may_be_longer_than_any_request(client: parti.Client) -> None:
    huge = "k" * (limits.GRPC_MESSAGE_BYTES_MAX + 1)
    await client.kv.put(huge[: limits.KEY_BYTES_MAX], "")
    await client.kv.put("l", "")
    assert not (await client.kv.page(huge, timeout=5)).items
    assert [item.key for item in (await client.kv.page(after=huge, timeout=5)).items] == [b"l"]


async def test_values_have_bounds(client: parti.Client) -> None:
    largest = bytes(limits.KV_VALUE_BYTES_MAX)
    await client.kv.put("k", largest)
    entry = await client.kv.get("k")
    assert entry is not None
    assert entry.value == largest
    with pytest.raises(parti.NotExecuted) as raised:
        await client.kv.put("k", largest + b"x")
    assert raised.value.reason is parti.Reason.PAYLOAD_TOO_LARGE
    with pytest.raises(TypeError):
        await client.kv.put("k", 5)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("txn", "reason"),
    [
        ({"then": [kv.Put("", "v")]}, parti.Reason.EMPTY_KEY),
        ({"compare": [kv.Compare("k" * 1025, value="v")]}, parti.Reason.PAYLOAD_TOO_LARGE),
        ({"then": [kv.Put("k", bytes(1 << 20) + b"x")]}, parti.Reason.PAYLOAD_TOO_LARGE),
        ({"then": [kv.Put("k", bytes(1 << 20))] * 2}, parti.Reason.PAYLOAD_TOO_LARGE),
        ({"compare": [kv.Compare("k", revision=1)] * 65}, parti.Reason.INVALID_ARGUMENT),
        ({"otherwise": [kv.Get("k")] * 129}, parti.Reason.INVALID_ARGUMENT),
    ],
)
async def test_an_oversized_transaction_fails_only_itself(
    client: parti.Client, txn: dict[str, Any], reason: parti.Reason
) -> None:
    revision, failed = await asyncio.gather(
        client.kv.put("other", "v"), client.kv.txn(**txn), return_exceptions=True
    )
    assert isinstance(failed, parti.NotExecuted)
    assert failed.reason is reason
    assert revision == 1


async def test_the_largest_transaction_shares_a_frame(client: parti.Client) -> None:
    values = [bytes(1 << 20), bytes(limits.KV_TXN_BYTES_MAX - (1 << 20) - 4_000)]
    many = [kv.Put("k", value) for value in values] + [kv.Delete("k")] * 126
    compares = [kv.Compare("k", revision=0)] * 64
    puts = [client.kv.put(f"k{n}", bytes(1_000)) for n in range(60)]
    *_, done = await asyncio.gather(*puts, client.kv.txn(compares, many, [kv.Get("k")] * 128))
    assert done


async def test_a_full_store_refuses_writes(harness: Sidecar, client: parti.Client) -> None:
    await client.kv.put("k", "v")
    harness.kv._bytes_max = 0
    await until(lambda: harness.store.bytes_max == 0)
    with pytest.raises(parti.NotExecuted) as raised:
        await client.kv.put("other", "v")
    assert raised.value.reason is parti.Reason.STORE_FULL


async def test_concurrent_operations_share_a_frame(harness: Sidecar, client: parti.Client) -> None:
    await client.kv.put("k", "v")
    frames = harness.meter.frames["KV.Stream", "in"]
    await asyncio.gather(*(client.kv.put(f"k{n}", "v") for n in range(200)))
    assert harness.meter.frames["KV.Stream", "in"] - frames < 5


@pytest.mark.slow
async def test_writes_outlive_the_connection_and_count_once(
    harness: Sidecar, client: parti.Client
) -> None:
    await client.kv.put("count", "0")

    async def add_one() -> None:
        await client.kv.txn(then=[kv.Get("count"), kv.Put("count", "x")])

    revision = harness.store.revision
    for _ in range(5):
        adding = [asyncio.ensure_future(add_one()) for _ in range(40)]
        await until(lambda: harness.meter.messages["KV.Stream", "in"])
        await harness.close()
        await harness.open()
        await asyncio.gather(*adding)
    assert harness.store.revision == revision + 200


async def test_when_its_session_expired_a_client_opens_another(
    harness: Sidecar, client: parti.Client
) -> None:
    await client.kv.put("k", "1")
    (session,) = harness.store.sessions.open
    harness.kv.keeper._ending[session] = 0  # as if it had not been renewed
    harness.kv.close_session(object(), session, harness.driver.now_ms(), 1_000)
    harness.driver.touch()
    await until(lambda: not harness.store.sessions.open)
    await client.kv.put("k", "2")
    assert harness.value(b"k") == b"2"
    assert list(harness.store.sessions.open) == [session + 1]


async def test_an_idle_client_acknowledges_its_answers(
    harness: Sidecar, client: parti.Client
) -> None:
    await asyncio.gather(*(client.kv.put(f"k{n}", "v") for n in range(50)))
    await until(lambda: harness.store.sessions.answers_kept == 0)


async def test_closing_ends_the_session(harness: Sidecar, client: parti.Client) -> None:
    await client.kv.put("k", "1")
    assert harness.store.sessions.open
    await client.close()
    await until(lambda: not harness.store.sessions.open)


async def test_without_a_sidecar_calls_end_in_time(harness: Sidecar, client: parti.Client) -> None:
    await client.kv.put("k", "1")
    await harness.close()
    for call in (client.kv.get("k", timeout=0.3), client.kv.page(timeout=0.3)):
        with pytest.raises(parti.NotExecuted):
            await call
    with pytest.raises(parti.PartiError) as raised:
        await client.kv.put("k", "2", timeout=0.3)
    assert raised.value.reason is parti.Reason.DEADLINE_EXCEEDED
    await harness.open()


async def test_a_watch_resumes_after_a_lost_connection(
    harness: Sidecar, client: parti.Client
) -> None:
    await client.kv.put("a", "0")
    seen: list[kv.Change] = []

    async def watch() -> None:
        async for change in client.kv.watch("a", after=0):
            seen.append(change)  # noqa: PERF401  # read while the watch runs

    watching = asyncio.ensure_future(watch())
    await until(lambda: seen)
    await client.kv.put("a/1", "1")
    await harness.close()
    await harness.open()
    await client.kv.delete("a")
    await client.kv.put("b", "not seen")
    await until(lambda: len(seen) == 3)
    watching.cancel()
    assert seen == [
        kv.Change(b"a", b"0", 1),
        kv.Change(b"a/1", b"1", 2),
        kv.Change(b"a", None, 3),
    ]


@pytest.mark.parametrize("prefix_bytes", [1, limits.GRPC_MESSAGE_BYTES_MAX + 1])
async def test_a_watch_raises_when_changes_were_discarded(
    harness: Sidecar, client: parti.Client, prefix_bytes: int
) -> None:
    await client.kv.put("a", "0")
    harness.store.history.begin_after(harness.store.revision)
    with pytest.raises(parti.PartiError) as raised:
        await asyncio.wait_for(anext(client.kv.watch("a" * prefix_bytes, after=0)), 10)
    assert raised.value.reason is parti.Reason.COMPACTED


# --- locks ------------------------------------------------------------------------------------


async def test_a_lock_has_one_holder_at_a_time_with_rising_tokens(client: parti.Client) -> None:
    holders = 0
    tokens: list[int] = []

    async def work() -> None:
        nonlocal holders
        async with client.lock("l") as lock:
            holders += 1
            assert holders == 1
            tokens.append(lock.token)
            await client.kv.put("k", "v")
            holders -= 1

    await asyncio.gather(*(work() for _ in range(10)))
    assert tokens == sorted(set(tokens))


async def test_acquire_without_waiting_and_with_a_timeout(
    harness: Sidecar, client: parti.Client
) -> None:
    async with client.lock("l") as first:
        other = client.lock("l")
        assert not await other.acquire(wait=False)
        assert not await other.acquire(timeout=0.2)
        assert not other.held
        await until(lambda: harness.store.lock(b"l").waiting == 0)
        with pytest.raises(RuntimeError, match="taken already"):
            await first.acquire()
    assert await other.acquire(wait=False)
    await other.release()
    await until(lambda: not harness.store.locks.queues)


async def test_a_timeout_of_zero_takes_a_free_lock(
    client: parti.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("parti._kv.locks.ONE_TRY_S", None)  # so a busy machine is never late
    first = client.lock("l")
    assert await first.acquire(timeout=0)
    assert not await client.lock("l").acquire(timeout=0)
    await first.release()


async def test_a_timeout_of_zero_does_not_wait_for_an_unreachable_sidecar(
    client: parti.Client, harness: Sidecar
) -> None:
    await harness.close()
    assert not await client.lock("l").acquire(timeout=0)  # a longer wait ends in an error


async def test_a_released_lock_is_not_held(client: parti.Client) -> None:
    lock = client.lock("l")
    async with lock:
        assert lock.held
    assert not lock.held
    assert not lock.lost.is_set()
    with pytest.raises(parti.LockLost):
        lock.check()


@pytest.mark.slow
async def test_a_lock_that_cannot_be_kept_alive_is_lost_before_the_cluster_ends_it(
    harness: Sidecar, client: parti.Client
) -> None:
    async with client.lock("l", ttl=1.0, cancel_on_loss=False) as lock:
        assert lock.token
        await harness.close()
        async with asyncio.timeout(5):
            await lock.lost.wait()
        assert harness.store.lock(b"l").session, "the cluster counts longer"
        with pytest.raises(parti.LockLost):
            _ = lock.token
        await harness.open()
    await until(lambda: not harness.store.lock(b"l").session)


async def test_a_lock_whose_session_ended_is_lost(harness: Sidecar, client: parti.Client) -> None:
    async with client.lock("l", ttl=1.0, cancel_on_loss=False) as lock:
        session = harness.store.lock(b"l").session
        harness.kv.close_session(object(), session, harness.driver.now_ms(), 1_000)
        harness.driver.touch()
        async with asyncio.timeout(5):
            await lock.lost.wait()


@pytest.mark.slow
async def test_a_lock_is_kept_alive(harness: Sidecar, client: parti.Client) -> None:
    async with client.lock("l", ttl=4.0) as lock:
        session = lock._session
        assert isinstance(session, Session)
        until_ms = session.until_ms
        await until(lambda: session.until_ms > until_ms + session.ttl_ms)
        assert lock.held
        assert harness.store.lock(b"l").token == lock.token


async def test_a_ttl_has_bounds(client: parti.Client) -> None:
    with pytest.raises(parti.NotExecuted):
        await client.lock("l", ttl=0.1).acquire()


async def test_an_election_is_observed(harness: Sidecar, client: parti.Client) -> None:
    watcher = client.elect("main")
    assert (await watcher.leader()).token == 0
    seen: list[tuple[bytes, bool]] = []

    async def observe() -> None:
        async for state in watcher.observe():
            seen.append((state.value, state.token > 0))  # noqa: PERF401

    observing = asyncio.ensure_future(observe())
    await until(lambda: seen)
    async with client.elect("main", "one") as one:
        assert (await watcher.leader()).value == b"one"
        assert (await watcher.leader()).token == one.token
        second = client.elect("main", "two")
        waiting = asyncio.ensure_future(second.acquire())
        await until(lambda: any(value == b"one" for value, _ in seen))
        await until(lambda: harness.store.lock(b"main").waiting)
    assert await waiting
    await second.release()
    await until(lambda: seen[-1] == (b"", False))
    observing.cancel()
    values = [value for value, _ in seen]
    assert [value for n, value in enumerate(values) if values[n - 1 : n] != [value]] == [
        b"",
        b"one",
        b"two",
        b"",
    ]
