"""Each limit of maps passes, and one more is refused quickly and by name."""

import asyncio

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model.wire import pack
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.parti.entities.maps.scripted import Box, Script, Scripted, put
from tests.parti.entities.tapped import Gate
from tests.support.boundaries import Boundary

ENTRY_BYTES = limits.MAP_ENTRY_BYTES_MAX
OVERHEAD = len(pack({"texts": "x" * ENTRY_BYTES})) - ENTRY_BYTES


def entries_of(total_bytes, letter="x"):
    """Return entries that count exactly so many bytes, of which the last takes the remainder."""
    each = 100_000
    sizes = [each] * (total_bytes // each - 1)
    sizes += [(rest := total_bytes - sum(sizes)) // 2, rest - rest // 2]
    return {str(at): letter * (x - OVERHEAD - limits.ROW_BYTES) for at, x in enumerate(sizes)}


async def write(script, total_bytes):
    await script.turn(lambda entity: entity.texts.clear())
    await script.put("texts", entries_of(total_bytes))


async def read(script, total_bytes):
    await script.turn(lambda entity: entity.texts.clear())
    *most, last = entries_of(total_bytes).items()
    for some in (most, [last]):
        await script.put("texts", dict(some))
    await script.all("texts")


BOUNDARIES = {
    "key": Boundary(
        limits.MAP_KEY_BYTES_MAX, lambda script, n: script.put("texts", {"é" + "k" * (n - 2): ""})
    ),
    "value": Boundary(
        ENTRY_BYTES, lambda script, n: script.put("texts", {"a": "x" * (n - OVERHEAD)})
    ),
    "page": Boundary(
        limits.MAP_PAGE_MAX, lambda script, n: script.shared(lambda x: x.texts.page(limit=n))
    ),
    "keys": Boundary(
        limits.MAP_CALL_BYTES_MAX // limits.ROW_BYTES,
        lambda script, n: script.shared(lambda x: x.texts.get_many(map(str, range(n)))),
        "65537 keys",
    ),
    "read": Boundary(limits.MAP_CALL_BYTES_MAX, read),
    "write": Boundary(limits.TURN_BYTES_MAX, write),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("case", BOUNDARIES)
async def test_the_limit_passes_and_one_more_is_refused_by_name(script, case):
    await BOUNDARIES[case].check(script)


async def test_an_endless_loop_of_assignments_is_refused(script, monkeypatch):
    monkeypatch.setattr(limits, "MAP_CALL_BYTES_MAX", 10 * limits.ROW_BYTES)

    def fill(entity):
        for number in range(11):
            entity.texts[str(number)] = ""
        pytest.fail("the loop has ended")

    with pytest.raises(parti.HandlerFailed, match="11 keys"):
        await script.turn(fill)


async def test_a_subscription_has_the_limit_of_a_call_for_each_state(script, monkeypatch):
    monkeypatch.setattr(limits, "MAP_CALL_BYTES_MAX", 2 * limits.ROW_BYTES)

    async def read_label(entity):
        return len(await entity.texts.get_many([entity.label + "1", entity.label + "2"]))

    chunks = script.watch(read_label)
    for label in "ab":
        assert await anext(chunks) == 0
        await script.turn(lambda entity, label=label: setattr(entity, "label", label))
    await chunks.aclose()


@on_both
async def test_the_longest_names_and_keys_fit_the_database(store):
    """They do not compress, and PostgreSQL limits the size of an index entry."""

    def text(first, size_bytes):
        return "".join(chr(first + at * 7_919 % 20_000) for at in range(size_bytes // 3))

    name, key = text(0x4E00, limits.NAME_BYTES_MAX), text(0x4E01, limits.MAP_KEY_BYTES_MAX)
    fields = {"__annotations__": {name: parti.Map[str, int]}}
    kind = type("Long", (Scripted,), fields, name=text(0x4E02, limits.NAME_BYTES_MAX))
    async with Sandbox(kind, store=store, partitions=1) as box:
        script = Script(box, text(0x4E03, 1_024))
        await script.put(name, {key: 1})
        assert await script.shared(lambda x: getattr(x, name).page(prefix=key)) == {key: 1}
        await script.turn(lambda entity: entity.delete_state())
        await box.run_for(60)
        assert await store.kinds() == []


@pytest.mark.parametrize("limit", ["MAP_ENTITY_CHANGES_BYTES_MAX", "MAP_CHANGES_BYTES_MAX"])
async def test_a_shared_method_fails_once_too_many_old_entries_are_kept_for_it(
    store, limit, monkeypatch
):
    """Only the reader of the entity with the most changes fails."""
    each = limits.ROW_BYTES + len(pack({"texts": "0"}))
    monkeypatch.setattr(limits, limit, each * (3 if "ENTITY" in limit else 5))
    changes, gates = {"calm": 2, "busy": 4}, {"calm": Gate(), "busy": Gate()}

    async def later(entity):
        await gates[entity.key].pass_through()
        return await entity.texts.get("a")

    async with Sandbox(Box, store=store, partitions=1) as box:
        readers = []
        for key, count in changes.items():
            await (script := Script(box, key)).put("texts", {"a": "0"})
            readers.append(asyncio.create_task(script.shared(later)))
            await gates[key].reached.wait()
            for number in range(1, count + 1):
                await script.turn(lambda entity, n=number: put(entity.texts, {"a": str(n)}))
        assert box.worker._common.map_changes.saved_bytes == 5 * each
        for gate in gates.values():
            gate.open.set()
        calm, busy = await asyncio.gather(*readers, return_exceptions=True)
        assert calm == "0"
        assert "changed too much since this call began: repeat the call" in str(busy)
        assert box.worker._common.map_changes.saved_bytes == 0
