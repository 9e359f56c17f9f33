"""An HTTP client and its sidecar together keep connections for the partitions that answer."""

from functools import partial

import pytest

from tests.bench.overload.kinds.go_and_typescript import go, messages, typescript
from tests.bench.overload.service import Kind
from tests.bench.overload.situations import KEYS, Trial
from tests.overload.judge import Call, summary

pytestmark = [
    pytest.mark.process,
    pytest.mark.external,
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.timeout(900),
]


@pytest.mark.parametrize("language", [go, typescript])
async def test_more_slow_keys_than_connections_block_no_other_partition(language):
    keys = [key for row in zip(*(KEYS[p] for p in range(32)), strict=False) for key in row]
    assert len(keys) > 1_200
    stuck = [Call(key, number / 200, 120, 3_600) for number, key in enumerate(keys)]
    others = [Call(KEYS[p][0], stuck[-1].sent_s + p / 32, 20) for p in range(32, 64)]
    kind = Kind(language.__name__, partial(messages, language, "post", "partition"), ())
    async with Trial(kind).serving() as service:
        await service.play(others, stuck)
    assert all(call.timely for call in others), summary(others)
