"""A large private attribute is not searched repeatedly, and is treated like a small one."""

import asyncio
import contextvars
import gc
import itertools
import random
import weakref
from collections import Counter, deque
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import dataclass, field
from types import SimpleNamespace

import msgspec
import pydantic
import pytest

import parti
from parti.entities._model.values.compare import is_mutable, reachable
from parti.entities._runtime.python import references
from parti.entities._runtime.python.instances import _held_tasks
from parti.entities._runtime.python.references import ITEMS_MAX, refers_to
from parti.entities.testing import Sandbox
from tests.support.seeds import chosen_seeds

SHARED = SimpleNamespace()


class Cache(dict):
    """Counts how often it is searched."""

    searches = 0

    def values(self):
        self.searches += 1
        return super().values()


@dataclass
class Page:
    words: list = field(default_factory=list)


class Model(pydantic.BaseModel):
    words: list


class Struct(msgspec.Struct):
    words: list


async def pause(*_held):
    SHARED.paused.set()
    await SHARED.resume.wait()


class Tenant(parti.Entity):
    pages: list[Page] = []

    def __init__(self):
        self._cache = SHARED.cache = Cache({x: [] for x in range(20_000)})
        self._by_place = dict(enumerate(self.pages))

    async def add(self, page: Page, how: str = "") -> None:
        self.pages.append(page)
        self._by_place[len(self.pages)] = page
        self._cache[1].append("word")
        if how == "loop":
            for _, one in enumerate(self.pages):
                await pause(one.words)
        elif how == "tasks":
            await asyncio.gather(*map(pause, self.pages))
        elif how:
            await pause()

    async def decline(self, code: str) -> None:
        self.pages.append(page := Page(["unsaved"]))
        bucket = self._cache[10_000]
        exec(code, {"self": self, "page": page, "bucket": bucket}, {})
        await pause()
        raise parti.EntityError

    async def ignore(self, page: Page) -> None:
        SHARED.given.append(weakref.ref(page))

    @parti.shared
    async def linger(self) -> None:
        SHARED.given.append(weakref.ref(self.pages[0]))
        await pause()

    async def run(self, code: str) -> None:
        exec(code)

    @parti.shared
    async def find(self) -> str:
        SHARED.read.set()
        return repr(self._cache[10_000])

    @parti.shared
    async def start(self) -> None:
        self._cache[10_000].append(asyncio.create_task(pause()))


@pytest.fixture
async def box():
    vars(SHARED).update(paused=asyncio.Event(), resume=asyncio.Event(), read=asyncio.Event())
    kind = type("Tenant", (Tenant,), {})  # a kind remembers which attributes are indexes
    async with Sandbox(kind, partitions=1) as box:
        SHARED.tenant = box.entity(kind, "a")
        await SHARED.tenant.add(Page())
        yield box
    vars(SHARED).clear()


@pytest.mark.slow_cases
@pytest.mark.parametrize("how", ["argument", "loop", "tasks"])
async def test_a_read_beside_a_turn_neither_waits_nor_searches(box, how):
    turn = asyncio.ensure_future(SHARED.tenant.add(Page(), how))
    await SHARED.paused.wait()
    SHARED.cache.searches = 0
    assert await asyncio.gather(SHARED.tenant.find(), SHARED.tenant.find()) == ["[]", "[]"]
    SHARED.resume.set()
    await turn
    assert SHARED.cache.searches == 0


@pytest.mark.slow
async def test_reads_among_unsaved_turns_and_a_deletion_do_not_search(box):
    SHARED.cache.searches, tenant = 0, SHARED.tenant
    await asyncio.gather(*(x for _ in range(20) for x in (tenant.add(Page()), tenant.find())))
    await tenant.run("self.delete_state(); self._by_place.clear()")
    assert SHARED.cache.searches == 21, "each turn looks at the first item"


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "code",
    [
        "bucket.append(page)",
        "bucket.append((page.words,))",
        "self._cache[10_000] = self.pages",
        "self._last = bucket; bucket.append(page)",
        "self._by_place[0] = page; bucket.append(self._by_place)",
    ],
)
async def test_a_single_reference_in_the_middle_shows_no_unsaved_change(box, code):
    turn = asyncio.ensure_future(SHARED.tenant.decline(code))
    await SHARED.paused.wait()
    read = asyncio.ensure_future(SHARED.tenant.find())
    await SHARED.read.wait()
    SHARED.resume.set()
    assert (await asyncio.gather(turn, read, return_exceptions=True))[1] == "[]"


@pytest.mark.slow_cases
@pytest.mark.parametrize("end", ["eviction", "rollback"])
@pytest.mark.parametrize("origin", ["library", "context", "shared method", "other code"])
async def test_a_task_in_a_large_attribute_is_cancelled(box, origin, end):
    source = "async def wait(event): await event.wait()"
    exec(compile(source, "site-packages/library/wait.py", "exec"), vars(SHARED))
    bucket = SHARED.cache[10_000]
    if origin == "library":
        task = "asyncio.create_task(SHARED.wait(SHARED.resume))"
        await SHARED.tenant.run(f"self._cache[10_000].append({task})")
    elif origin == "context":
        SHARED.context = contextvars.Context()
        task = "asyncio.create_task(pause(), context=SHARED.context)"
        await SHARED.tenant.run(f"self._cache[10_000].append({task})")
    elif origin == "shared method":
        await SHARED.tenant.start()
    else:
        bucket.append(asyncio.create_task(pause()))
    if end == "eviction":
        await box.advance(301)
    else:
        with pytest.raises(parti.EntityError):
            await SHARED.tenant.run("self.pages.clear(); raise parti.EntityError")
    assert bucket[0].cancelling()


async def test_a_task_is_found_in_all_nested_containers_after_collections():
    hashable = (lambda x: (1, x), lambda x: frozenset([x]), lambda x: x)
    any_kind = (*hashable, lambda x: {x: 1}, lambda x: {x}, lambda x: deque([x]), lambda x: [x])
    task = asyncio.current_task()
    for inner, outer in itertools.product(hashable, any_kind):
        entity = SimpleNamespace(_cache=({"word": (1, 2)},), _cycle=[])
        entity._cycle.append(entity._cycle)
        gc.collect(1)  # which stops tracking the containers that hold only scalars
        assert _held_tasks(entity) == []
        entity._cache[0]["task"] = outer(inner(task))
        gc.collect(1)
        assert _held_tasks(entity) == [task], entity._cache


@pytest.mark.slow
async def test_arguments_and_the_copies_of_readers_are_freed(box):
    SHARED.given = []
    read = asyncio.ensure_future(SHARED.tenant.linger())
    await SHARED.paused.wait()
    for _ in range(8):
        await SHARED.tenant.ignore(Page())
    assert not any(x() for x in SHARED.given[1:])
    SHARED.resume.set()
    await read
    assert not any(x() for x in SHARED.given)


def test_a_large_attribute_that_is_part_of_the_fields_refers_to_them():
    objects = reachable([large := [0] * (2 * ITEMS_MAX)])
    assert refers_to(large, objects, is_mutable, lambda: [large])


def test_the_items_of_a_large_attribute_are_not_even_listed(monkeypatch):
    fields, cache, listed, referents = [[]], [0] * (2 * ITEMS_MAX), set(), gc.get_referents
    monkeypatch.setattr(gc, "get_referents", lambda x: listed.add(id(x)) or referents(x))
    assert not refers_to(cache, reachable(fields), is_mutable, lambda: [fields])
    assert id(fields) in listed
    assert id(cache) not in listed


def test_a_reference_that_a_thread_adds_while_counting_hides_no_other(monkeypatch):
    fields = [[]]
    cache = [*range(2 * ITEMS_MAX), fields[0]]
    monkeypatch.setattr(references, "Counter", lambda x: fields.append(fields[0]) or Counter(x))
    assert refers_to(cache, reachable(fields), is_mutable, lambda: [fields])
    assert len(fields) == 2


def generated(rng):
    """Return fields, a large attribute and a holder, with a few references between them."""
    wrappers = (
        *(Page, Struct, lambda x: Model.model_construct(words=x), lambda x: SimpleNamespace(x=x)),
        *(lambda x: x, lambda x: (x,), lambda x: {0: x}, lambda x: deque([x]), iter),
    )
    roots = [], Cache.fromkeys(range(2 * ITEMS_MAX)), []
    roots[1][ITEMS_MAX] = []
    lists, parts = [roots[0], roots[1][ITEMS_MAX], roots[2]], []
    for _ in range(12):
        parts.append(rng.choice(wrappers)(inner := []))
        rng.choice(lists).append(parts[-1])
        lists.append(inner)
    for _ in range(rng.randrange(5)):
        rng.choice(lists).append(rng.choice([*parts, *lists[3:], roots[1]]))
    return roots


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=30))
def test_the_answer_is_that_of_a_full_search(seed):
    rng, outcomes = random.Random(seed), set()
    for _ in range(300):
        fields, cache, holder = generated(rng)
        objects, cache.searches = reachable(fields), 0
        found = refers_to(cache, objects, is_mutable, [fields, holder].copy)
        outcomes.add((found, cache.searches))
        assert found == any(is_mutable(objects[x]) for x in objects.keys() & reachable([cache]))
    assert outcomes >= {(True, 1), (False, 0)}


class Watched(parti.Entity):
    count: int = 0

    def __init__(self):
        self._cache = {}

    async def note(self, page: Page) -> None:
        SHARED.argument = weakref.ref(page)
        self.count += 1

    @parti.shared
    async def watch(self) -> AsyncIterator[int]:
        async for _ in self.changes():
            yield self.count


async def test_a_subscriber_does_not_keep_the_arguments_of_ended_turns():
    async with Sandbox(Watched) as box:
        entity = box.entity(Watched, "a")
        await entity.note(Page())
        async with aclosing(aiter(entity.watch())) as counts:
            assert await anext(counts) == 1
            await entity.note(Page())
            assert await anext(counts) == 2
            assert SHARED.argument() is None
