"""A Python worker of release 0.2 owns entities that a host has saved, as during an update."""

from __future__ import annotations

import asyncio
import subprocess

import msgspec
import pytest

from parti_sidecar.http_api.entities.requests import Envelope
from tests.parti.entities.kinds import Log, lines_of
from tests.parti_host.hosted import Hosted
from tests.released.programs import RELEASE_0_2, released

pytestmark = [pytest.mark.external, pytest.mark.timeout(900)]

OLD_WORKER = """
import asyncio, sys, parti
from parti.entities.testing import Sandbox

class Log(parti.Entity):
    lines: list[str] = []

    async def add(self, line="x", **more):
        self.lines.append(line)

async def main():
    async with Sandbox(Log, store=sys.argv[1]) as box:
        await box.advance(100)
        print(box.worker.entity_counts.due_failures)
        for key in ("saved", "new"):
            try:
                print((await box.client.send(key=key, payload=sys.argv[2])).payload.decode())
            except parti.HandlerFailed:
                print("failed")

asyncio.run(main())
"""


async def test_it_keeps_json_state_and_reminders_and_accepts_calls_of_the_route(app, tmp_path):
    url = f"sqlite:///{tmp_path}/entities.db"
    async with Hosted(app, store=url) as box:
        await box.entity(Log, "saved").add("é")
        await box.entity(Log, "reminded").add_later("later", 10)
    envelope = msgspec.json.encode(Envelope("Log.add", "7", 1 << 50, generated=True, depth=1))
    command = [released(RELEASE_0_2).python, "-I", "-c", OLD_WORKER, url, envelope]
    printed = await asyncio.to_thread(subprocess.check_output, command, text=True, timeout=300)
    assert printed.split() == ["1", "failed", '{"ok":null}']
    async with Hosted(app, store=url) as box:
        await box.advance(3600)
        assert await lines_of(box, ["saved", "reminded", "new"]) == [["é"], ["later"], ["x"]]
