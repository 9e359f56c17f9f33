"""Requests and WebSockets through real gateways, while partitions move."""

from __future__ import annotations

import asyncio

import pytest

from tests.parti_gateway.wire import CLOSE, frame
from tests.process.gateway.harness import gateway_cluster

pytestmark = pytest.mark.process

RESTART = (CLOSE, (1012).to_bytes(2, "big"))


async def test_a_document_is_saved_before_its_next_owner_opens_it(tmp_path):
    slow_store = ("--save-s", "0.2")
    async with gateway_cluster(tmp_path, 2, "gateway_save_ms=2s", options=slow_store) as harness:
        key, _ = await harness.key_at("m2")
        editor, owner, epoch = await harness.edit("m1", key)
        assert owner == "m2"

        stopping = asyncio.create_task(asyncio.to_thread(harness.cluster.stop_gracefully, "m2"))
        assert await editor.read_frame() == RESTART
        editor.send(frame(b"last", masked=True) + frame(b"", CLOSE, masked=True))
        _, owner, next_epoch = await harness.edit("m1", key)
        await stopping

        assert (owner, next_epoch) == ("m1", epoch + 1)
        assert harness.history(key) == [
            "m2 opened",
            "m2 edit",
            "m2 closed",
            "m2 saved",
            "m1 opened",
        ]
