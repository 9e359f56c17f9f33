"""Every way to drop a map deletes its rows, in batches, and spares all others."""

import pytest

from parti.entities import _limits as limits
from tests.parti.entities.databases import on_both
from tests.parti.entities.maps.scripted import Script
from tests.parti_host.inspection_helpers import run

ROWS = "~Box.texts"
WAYS = {
    "clear": lambda _, script: script.turn(lambda entity: entity.texts.clear()),
    "delete_state": lambda _, script: script.turn(lambda entity: entity.delete_state()),
    "erase_entity": lambda _, script: script.turn(lambda entity: entity.erase_entity()),
    "repair": lambda box, _: run(box, "delete", "Box", "k"),
    "erasing repair": lambda box, _: run(box, "delete", "Box", "k", "--erase"),
}


@on_both
@pytest.mark.slow_cases
@pytest.mark.parametrize("way", WAYS)
async def test_rows_are_deleted_after_a_minute_although_the_entity_is_erased(
    box, script, store, way, monkeypatch
):
    monkeypatch.setattr(limits, "DELETED_ENTRIES_PER_COMMIT", 10)
    await script.put("texts", dict.fromkeys(map(str, range(25)), ""))
    await Script(box, "k0").put("texts", {"a": "another entity"})
    await WAYS[way](box, script)
    assert await script.all("texts") == {}
    await script.turn(lambda entity: entity.erase_entity())
    await script.put("texts", {"1": "new"})
    await box.restart(after=59)
    await box.run_for(0)
    assert len(await store.keys(ROWS)) == 27
    store.calls.clear()
    await box.run_for(1)
    assert len(await store.keys(ROWS)) == 2
    sizes = [len(write.states) for (writes,) in store.calls["commit"] for write in writes]
    assert [*filter(None, sizes)] == [10, 10, 5]
    assert await script.all("texts") == {"1": "new"}
    assert await store.pending(ROWS, after=("", ""), limit=1) == []


async def test_a_deleted_entity_leaves_no_row(box, script, store):
    await script.put("texts", {"a": ""})
    await script.turn(lambda entity: entity.notes.append(""))
    await script.turn(lambda entity: entity.delete_state())
    await box.run_for(60)
    assert await store.kinds() == []


async def test_a_worker_does_not_take_the_rows_for_an_unserved_kind(box, script, caplog):
    await script.put("texts", {"a": ""})
    await box.restart()
    await script.all("texts")
    assert "does not serve" not in caplog.text
