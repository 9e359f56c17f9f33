"""The application of `couriers.py` behind the entity host. As a program, it listens on $PORT.

Its arguments name maps, which it declares and does not use.
"""

from __future__ import annotations

import asyncio
import os
import sys

from tests.parti.entities.tells.couriers import PAUSE_S, outcome
from tests.parti_host.application import Application, Line

FAILURES = {
    "pause": {"failed": "pause", "retry_after_ms": PAUSE_S * 1000},
    "declined": {"error": "Declined"},
    "error": {"failed": "error"},
    "stuck": {"failed": "stuck"},
}


class Couriers(Application):
    def __init__(self, port: int = 0) -> None:
        super().__init__(port=port)
        self.turns = {"send": self.send, "receive": self.receive}
        self.shared = {"read": self.read}

    async def send(self, turn: Line, letters: list) -> Line:
        tells, reminders = [], []
        for to, number, fault in letters:
            call = {"method": "receive", "args": [to and turn["key"], number, fault]}
            if to:
                tells.append(call | {"kind": "Log", "key": to})
            else:
                reminders.append(call | {"name": str(number), "at_ms": turn["now_ms"] + 100})
        return {"ok": None, "tells": tells, "reminders": reminders}

    async def receive(self, turn: Line, sender: str, number: int, fault: str) -> Line:
        got = (await self.read(turn))["ok"]
        got.setdefault(sender, []).append(number)
        failure = FAILURES.get(await outcome(turn["key"], sender, number, fault))
        return failure or {"ok": None, "state": {"got": got}}

    async def read(self, turn: Line) -> Line:
        return {"ok": (turn["state"] or {}).get("got", {})}


async def main() -> None:
    application = Couriers(int(os.environ["PORT"]))
    if maps := sys.argv[1:]:
        application.more |= {"maps": maps}
    await application.start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
