"""The host decides from the manifests of other releases whether a turn may drop saved fields."""

import json

import pytest

SAVED = {"at": {"floor": 1, "zone": "x", "key": 0}}
NEWER = {"nested": {"at": ["floor", "zone"], "**": ["note"]}, "defaults": {"at": {"floor": 0}}}
OK = {"ok": 7, "state": {"at": {}}}
DOUBTFUL = {"busy": "it replaces the object", "instead": OK}
# An answer, the fields that it drops, and whether it must wait.
CASES = [
    (DOUBTFUL, {"floor": 0}, False),
    (DOUBTFUL, {"floor": 1}, True),
    (DOUBTFUL, {"floor": 0, "zone": "x"}, True),
    (DOUBTFUL, {"key": 0}, True),
    ({"busy": "it changes a fallback"}, {"floor": 0}, True),
    (OK, {"floor": 0}, False),
    (OK, {"key": 0}, False),
    (OK, {"floor": 1}, True),
    (OK, {"zone": "x"}, True),
]
CASES = [(answer, {"at": [fields]}, waits) for answer, fields, waits in CASES] + [
    (OK, {"**": [{"note": ""}]}, True),
    (OK, {"**": [{"key": 0}]}, False),
    (DOUBTFUL, {"at": [{"floor": 0}], "**": [{"key": 0}]}, False),
]


@pytest.mark.slow
async def test_a_turn_that_drops_a_set_field_runs_once_and_is_not_saved(box, app, store):
    async def send(key, answer):
        call = {"call": "Log.answer", "args": [answer], "id": str(answer)}
        return json.loads((await box.client.send(key=key, payload=json.dumps(call))).payload)

    app.more = NEWER
    await box.restart()
    app.more = {}
    await box.restart()
    for at, (answer, drops, waits) in enumerate(CASES):
        await send(key := str(at), {"ok": 0, "state": SAVED})
        app.seen.clear()
        for _ in range(3):
            reply = await send(key, answer | {"drops": drops})
            assert [*reply] == ["busy" if waits else "ok"], at
        state = json.loads((await store.load([("Log", key)]))["Log", key].data)
        assert (state, len(app.seen)) == (SAVED if waits else OK["state"], 1), at
    assert box.worker.entity_counts.dropped_fields == sum(waits for *_, waits in CASES)
