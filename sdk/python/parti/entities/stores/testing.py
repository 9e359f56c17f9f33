"""The tests that every `Store` must pass, for authors of stores. The built-in stores pass them.

Give a subclass a fixture `store` that yields a store with an empty database. The tests are
coroutines, so pytest needs a plugin that runs them, such as pytest-asyncio in its auto mode.

    class TestMyStore(StoreContract):
        @pytest.fixture
        async def store(self):
            store = MyStore(empty_database())
            yield store
            await store.close()
"""

from typing import Final

from parti.entities.stores._completeness import check_complete
from parti.entities.stores._interface import (
    Due,
    EntityFilter,
    EntityId,
    Fence,
    Page,
    Saved,
    Span,
    Store,
    Window,
    Write,
    revision_of,
    revision_to_check,
)
from parti.entities.stores._receipt_rows import BEFORE_ALL, related_partitions
from parti.entities.stores._tell_sequences import FIRST_MS, PARKED_MS, links_of
from parti_common.tasks import gather

__all__ = ["StoreContract"]

_KEYS: Final = ["'); DROP TABLE parti_entity; --", "NULL", "{}?$1", "é" * 512]
_OWNERS: Final = (b"a" * 16, b"b" * 16)


class StoreContract:
    """Checks the fences, atomic commits and queries on which the guarantees of entities rest."""

    async def test_the_store_has_every_method(self, store: Store) -> None:
        """A worker makes the same check at its start."""
        check_complete(store)

    async def test_a_fenced_write_changes_nothing_and_does_not_fail_the_others(
        self, store: Store
    ) -> None:
        """A former owner cannot write, even in one commit with a current owner."""
        lost, kept = Fence(2, 0, 1, 100), Fence(2, 1, 1, 200)
        await store.take("c", [lost, kept])
        await _expect_take(store, Fence(2, 0, 1 << 33, 300), succeeds=True)
        await _expect_take(store, lost, succeeds=False)
        _expect(await store.commit([_write(lost, "a"), _write(kept, "b")]), {200})
        deletion = Write(lost, {("K", "b"): None}, {("K", "b", "n"): None})
        _expect(await store.commit([deletion]), set())
        await _expect_rows(store, ["b"])
        _expect([await stored_receipts(store, fence) for fence in (lost, kept)], [[], [b"b"]])
        _expect((await store.kept([_call_id("a"), _call_id("b")], 0)).keys(), {_call_id("b")})

    async def test_each_release_is_saved_once_and_the_latest_last(self, store: Store) -> None:
        """A worker compares its kinds with these, to refuse a rename."""
        for data in (b"a", b"b" * 10_000, b"a"):
            await store.add_release(data)
        _expect(await store.releases(), [b"b" * 10_000, b"a"])

    async def test_a_repeated_commit_does_not_bring_back_a_tell_that_has_run(
        self, store: Store
    ) -> None:
        """A commit whose reply was lost is reported as saved, and is not applied again."""
        teller, receiver = Fence(2, 0, 1, 100), Fence(2, 1, 1, 200)
        await store.take("c", [teller, receiver])
        await store.commit([_write(teller, "a")])
        await store.commit([Write(receiver, {("K", "a"): None}, {("K", "a", "n"): None})])
        _expect(await store.commit([_write(teller, "a")]), {100})
        await _expect_rows(store, [])

    async def test_stored_fences_show_each_commit(self, store: Store) -> None:
        """`stored_fences` returns the current fences, and no missing one."""
        fence = Fence(2, 0, 1, 100)
        await store.take("c", [fence])
        await store.commit([_write(fence, "a")])
        _expect(await store.stored_fences([fence, Fence(2, 1, 1, 200)]), [Fence(2, 0, 1, 101)])

    async def test_concurrent_commits_with_one_token_apply_only_one(self, store: Store) -> None:
        """The comparison of the token and the write are one atomic step."""
        fence = Fence(1, 0, 1, 100)
        await store.take("c", [fence])
        await gather(*(store.commit([_write(fence, key)]) for key in "abcd"))
        _expect(len(await store.keys("K")), 1)

    async def test_a_descendant_fences_its_ancestors_and_no_other_partition(
        self, store: Store
    ) -> None:
        """After a split, the owner of the parent can neither write nor take it again."""
        parent, uncle = Fence(2, 0, 1, 100), Fence(2, 1, 1, 200)
        await store.take("c", [parent, uncle])
        await _expect_take(store, Fence(8, 6, 9, 300), succeeds=True)
        _expect(await store.commit([_write(parent, "a"), _write(uncle, "b")]), {200})
        await _expect_take(store, parent, succeeds=False)
        await _expect_take(store, Fence(4, 2, 2, 400), succeeds=False)  # it never set a fence
        await _expect_take(store, Fence(4, 0, 2, 500), succeeds=True)  # a sibling of that one

    async def test_a_child_gets_the_receipts_of_its_parent(self, store: Store) -> None:
        """A call that is repeated after a split must not run again."""
        parent = Fence(2, 0, 1, 100)
        await store.take("c", [parent])
        await store.commit([_write(parent, "a")])
        found = [await stored_receipts(store, Fence(4, partition, 2, 0)) for partition in range(4)]
        _expect(found, [[b"a"], [], [b"a"], []])

    async def test_rows_of_receipts_are_read_by_number_and_in_pages(self, store: Store) -> None:
        """A worker keeps only the numbers in memory. A page ends at either limit."""
        rows, saved = store.receipt_rows(), []
        await store.take("c", [Fence(1, 0, 1, 0)])
        for token in range(5):
            fence, data = Fence(1, 0, 1, token), bytes([token]) * 10
            await store.commit([Write(fence, receipts=data, receipts_until_ms=5 if token else 1)])
            saved.append((1, rows.number_of(fence), data))
        _expect(await rows.moduli(), [1])
        starts = [(2, 0, BEFORE_ALL), (1, 0, BEFORE_ALL)]
        everything = await rows.page(starts, 0, 9, 999)
        _expect([*everything], sorted(saved))
        unexpired = sorted(saved[1:])
        for rows_max, bytes_max, count in ((3, 999, 3), (9, 20, 2), (9, 1, 1), (9, 999, 4)):
            _expect([*await rows.page(starts, 1, rows_max, bytes_max)], unexpired[:count])
        _expect([*await rows.page([(2, 0, 0), (1, 0, unexpired[1][1])], 1, 9, 999)], unexpired[2:])
        _, number, data = saved[2]
        _expect(await rows.read([(1, 0, number), (1, 0, BEFORE_ALL)]), {(1, 0, number): data})

    async def test_a_call_is_kept_until_it_expires(self, store: Store) -> None:
        """Otherwise a late retry would run again. A new call may reuse an expired one's id."""
        name, other = _call_id("a"), _call_id("b")
        await store.take("c", [Fence(1, 0, 1, 0)])
        await store.commit([_write(Fence(1, 0, 1, 0), "a")])
        await store.prune(100)
        _expect(await store.kept([name, other], 99), {name: (b"answer", b"hash")})
        _expect(await store.kept([name], 100), {})
        await store.commit([Write(Fence(1, 0, 1, 1), calls={name: (200, b"other", b"new")})])
        _expect(await store.kept([name], 100), {name: (b"new", b"other")})
        await store.prune(201)
        _expect(await store.keeps_any(_OWNERS[0]), expected=False)

    async def test_an_erasure_deletes_the_earlier_calls_of_its_owner(self, store: Store) -> None:
        """The calls of the erasing write itself stay, as do those of other entities."""
        old, other, new = _call_id("a"), _call_id("a", _OWNERS[1]), _call_id("b")
        call = (100, b"hash", b"answer")
        await store.take("c", [Fence(1, 0, 1, 0)])
        await store.commit([Write(Fence(1, 0, 1, 0), calls={old: call, other: call})])
        await store.commit([Write(Fence(1, 0, 1, 1), calls={new: call}, erased=[_OWNERS[0]])])
        _expect((await store.kept([old, other, new], 0)).keys(), {other, new})
        await store.commit([Write(Fence(1, 0, 1, 2), erased=[_OWNERS[1]])])
        _expect([await store.keeps_any(owner) for owner in _OWNERS], [True, False])

    async def test_a_write_whose_tell_is_missing_changes_nothing(self, store: Store) -> None:
        """A restore has undone the turn that sent the tell, so its effect must not be saved."""
        stored, missing = _tell(1, 1, 5), _tell(1, 2, 5)
        await _save_due(store, [stored])
        for name, saved in ((missing[:3], set()), (stored[:3], {1})):
            write = Write(Fence(1, 0, 1, 1), {("K", "a"): Saved(1, b"x")}, {name: None})
            write.tells.append(name)
            _expect(await store.commit([write]), saved)
            _expect(await store.keys("K"), ["a"] if saved else [])

    async def test_another_cluster_is_refused_until_it_adopts(self, store: Store) -> None:
        """Epochs of two clusters cannot be compared, so only one may use the database."""
        old, new = Fence(2, 0, 1, 100), Fence(2, 0, 1, 200)
        await _expect_take(store, old, succeeds=True)
        await _expect_take(store, new, "d", succeeds=False)
        await store.adopt("d")
        _expect(await store.commit([_write(old, "a")]), set())
        await _expect_take(store, old, succeeds=False)
        await _expect_take(store, new, "d", succeeds=True)

    async def test_a_write_on_a_stale_revision_changes_nothing(self, store: Store) -> None:
        """`load` returns its states with `verbatim`, and changes them only with `_replace`."""
        await store.take("c", [Fence(1, 0, 1, 0)])
        await store.commit([_write(Fence(1, 0, 1, 0), "a")])
        current = revision_to_check((await store.load([("K", "a")]))["K", "a"])
        if current is None:
            raise AssertionError("`load` returned a state without its revision: see `verbatim`")
        for revision, saved in ((revision_of(None), set()), (current, {1})):
            write = Write(Fence(1, 0, 1, 1), {("K", "a"): None}, revisions={("K", "a"): revision})
            _expect(await store.commit([write]), saved)
            _expect(await store.keys("K"), [] if saved else ["a"])

    async def test_queries_respect_times_and_page_limits_and_accept_any_key(
        self, store: Store
    ) -> None:
        """Keys are the text of users, and must never be read as SQL."""
        await store.take("c", [Fence(1, 0, 1, 0)])
        for token, key in enumerate(_KEYS):
            await store.commit([_write(Fence(1, 0, 1, token), key)])
        _expect(len(await store.load([("K", key) for key in [*_KEYS, "absent"]])), len(_KEYS))
        _expect(await store.keys("K", after=_KEYS[0], limit=2), _KEYS[1:3])
        _expect(await store.due([Window(0, 1, 0, 0, 10)], 4), [Page([], 5)])
        _expect(await store.due([Window(0, 1, 0, 6, 10)], 9), [Page([], None)])
        for before_ms, left in ((100, len(_KEYS)), (101, 0)):
            await store.prune(before_ms)
            _expect(len(await stored_receipts(store, Fence(1, 0, 1, 0))), left)

    async def test_a_range_of_keys_excludes_its_bounds_and_is_ordered_by_bytes(
        self, store: Store
    ) -> None:
        """The pages of maps must agree with the order in which workers sort keys."""
        keys = ["A", "a", "a b", "a%", "ab", "b", "\xe9", "\uffee", "\U0001f600"]
        states: dict[EntityId, Saved | None] = {(x, y): Saved(1, b"") for x in "JKL" for y in keys}
        await store.take("c", [Fence(1, 0, 1, 0)])
        await store.commit([Write(Fence(1, 0, 1, 0), states)])
        _expect(await store.keys_between("K", "", "\U0010ffff", 100), keys)
        _expect(await store.keys_between("K", "a", "b", 100), keys[2:5])
        _expect(await store.keys_between("K", "a", "b", 2), keys[2:4])
        _expect(await store.keys_between("K", "b", "a", 2), [])

    async def test_a_page_respects_its_partition_filter_and_size(self, store: Store) -> None:
        """One entity's backlog must neither hide the rows of others nor fill the memory."""
        a, b, c = (_row(key)._replace(at_ms=5 + at, hash_low=at) for at, key in enumerate("abc"))
        await _save_due(store, [a, b, c])
        window = Window(0, 1, 0, 0, 10)
        for query, page in (
            (window._replace(modulus=2, partition=1), Page([b], None)),
            (window._replace(bucket=1), Page([], None)),
            (window._replace(rows_max=2), Page([a, b], None)),
            (window._replace(filter=EntityFilter(only=("K", "b"))), Page([b], None)),
            (window._replace(filter=EntityFilter(None, frozenset([a[:2]]))), Page([b, c], None)),
            (window._replace(bytes_max=1), Page([a], b.at_ms)),
        ):
            _expect(await store.due([query], 9), [page])

    async def test_any_kind_and_version_is_saved(self, store: Store) -> None:
        """The entries of logs have a reserved kind, and their entities a version above 2^30."""
        states = {("~entry", "0" * 48): Saved(1, b"\x80"), ("K", "a"): Saved((1 << 31) - 1, b"\0")}
        await store.take("c", [Fence(1, 0, 1, 0)])
        await store.commit([Write(Fence(1, 0, 1, 0), {**states})])
        _expect(await store.load([*states]), states)

    async def test_kinds_sizes_and_pending_rows_agree_with_what_is_saved(
        self, store: Store
    ) -> None:
        """A size may be larger than the state, as that of an encrypted one is."""
        await store.take("c", [Fence(1, 0, 1, 0)])
        for token, key in enumerate("abc"):
            await store.commit([_write(Fence(1, 0, 1, token), key)])
        _expect(await store.kinds(), ["K"])
        sizes = await store.stored_sizes([("K", "a"), ("K", "absent")])
        _expect({name: size >= len(b"data") for name, size in sizes.items()}, {("K", "a"): True})
        _expect(await store.pending("K", after=("a", "n"), limit=1), [_row("b")])
        _expect(await store.pending("J", after=("", ""), limit=1), [])

    async def test_a_span_has_all_its_names_and_the_calls_that_fit(self, store: Store) -> None:
        """A backlog of large tells must not fill the memory of a worker that needs their names."""
        rows = [_row("a")._replace(name=name, call=name.encode() * 900_000) for name in "bcdefgh"]
        await _save_due(store, [*rows, _row("b")])
        names = [row._replace(call=b"") for row in rows]
        span = Span("K", "a", "c", None, 3, 2_000_000)
        queries = {
            span: [*rows[1:3], names[3]],
            span._replace(last="d", bytes_max=0): names[1:3],
            span._replace(first="i"): [],
            span._replace(key="b"): [_row("b")],
            span._replace(first="", rows_max=9, bytes_max=1 << 40): [*rows[:3], *names[3:]],
        }
        found = await store.spans([*queries])
        _expect(len(found), len(queries))
        for own, expected in zip(found, queries.values(), strict=True):
            _expect([*map(_abridged, own)], [*map(_abridged, expected)])

    async def test_the_identity_outlasts_connections_and_clusters(self, store: Store) -> None:
        """It names the database, and not its owner."""
        if not (identity := await store.identity("c")):
            raise AssertionError("`identity` returned no id")
        await store.take("c", [Fence(1, 0, 1, 0)])
        await store.adopt("d")
        await store.close()
        _expect(await store.identity("d"), identity)

    async def test_the_numbers_of_takes_grow_also_across_an_adoption(self, store: Store) -> None:
        """`Taken.serial` orders the tells that a sender saves at different owners."""
        numbers = [(await store.take("c", [Fence(1, 0, 9, token)])).serial for token in (1, 2)]
        await store.adopt("d")
        numbers.append((await store.take("d", [Fence(1, 0, 1, 3)])).serial)
        _expect(numbers, sorted({x for x in numbers if 0 <= x < 1 << 40}))

    async def test_a_link_names_the_preceding_tell_of_the_same_sequence(self, store: Store) -> None:
        """This applies to a store that passes on the pages of a built-in one."""
        rows = [_tell(1, 1, 9), _tell(1, 3, 5, after=1), _tell(1, 4, 5), _tell(2, 6, 5, after=2)]
        await _save_due(store, rows)
        (page,) = await store.due([Window(0, 1, 0, FIRST_MS, 10)], 5)
        _expect(page.rows, rows[1:])
        if links := links_of(page):
            _expect([links[row.name] for row in page.rows], [rows[0].name, rows[1].name, ""])

    async def test_blocked_sequences_are_listed_and_those_without_a_leader_woken(
        self, store: Store
    ) -> None:
        """`blocked_sequences` returns each sequence once, in pages."""
        blocked = [_tell(1, 1, 9), _tell(1, 2, PARKED_MS), _tell(1, 3, PARKED_MS)]
        leaderless = [_tell(3, 5, PARKED_MS), _tell(3, 6, PARKED_MS)]
        await _save_due(store, [*blocked, _tell(2, 4, 9), *leaderless])
        after = ""
        for heads in ([blocked[0].name], [leaderless[0].name], []):
            _expect([row.name for row in await store.blocked_sequences([(0, after)], 1)], heads)
            after = "".join(heads)
        (page,) = await store.due([Window(0, 1, 0, FIRST_MS, 10)], 5)
        _expect(page.rows, [leaderless[0]._replace(at_ms=FIRST_MS)])


async def stored_receipts(store: Store, fence: Fence, now_ms: int = 0) -> list[bytes]:
    """Return the unexpired receipts of all partitions that share keys with this one."""
    rows = store.receipt_rows()
    starts = [(*one, BEFORE_ALL) for one in related_partitions(fence, await rows.moduli())]
    page = await rows.page(starts, now_ms, 1 << 30, 1 << 30) if starts else []
    return [data for _, _, data in page]


def _expect(found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"the store returned {found!r} instead of {expected!r}")


async def _expect_take(store: Store, fence: Fence, cluster: str = "c", *, succeeds: bool) -> None:
    _expect((await store.take(cluster, [fence])).tokens, {fence.token} if succeeds else set())


async def _expect_rows(store: Store, keys: list[str]) -> None:
    """Check that exactly these entities have a state and a reminder."""
    (page,) = await store.due([Window(0, 1, 0, 0, 10)], 5)
    _expect(await store.keys("K"), keys)
    _expect([row.key for row in page.rows], keys)


def _row(key: str) -> Due:
    return Due("K", key, "n", 5, b"call", 0, 0, 0)


def _abridged(row: Due) -> Due:
    return row._replace(call=row.call[:8])


def _tell(sequence: int, count: int, at_ms: int, after: int = 0) -> Due:
    return _row("a")._replace(
        name=f"~~{sequence:016x}{1:010x}{count:012x}{after:012x}", at_ms=at_ms
    )


async def _save_due(store: Store, rows: list[Due]) -> None:
    await store.take("c", [Fence(1, 0, 1, 0)])
    await store.commit([Write(Fence(1, 0, 1, 0), due={row[:3]: row for row in rows})])


def _write(fence: Fence, key: str) -> Write:
    states: dict[tuple[str, str], Saved | None] = {("K", key): Saved(1, b"data")}
    calls = {_call_id(key): (100, b"hash", b"answer")}
    return Write(fence, states, {("K", key, "n"): _row(key)}, key.encode(), 100, calls=calls)


def _call_id(key: str, owner: bytes = _OWNERS[0]) -> bytes:
    return owner + key.encode()[:16].ljust(16)
