"""The programs of the module `fleet` beside this file, for any release of parti.

    python main.py record|check FILE
    python main.py work ADDRESS STORE_URL DAYS_AHEAD
    python main.py call ADDRESS
    python main.py sandbox STORE_URL DAY

The caller evaluates each line of its input, and prints the outcome. With `sandbox`, it first runs
what is due on that day of January 2030.
"""

import asyncio
import sys
import time
from datetime import UTC, datetime

import fleet

import parti
from parti.entities.testing import Sandbox, check_shapes


async def listed(chunks):
    return [chunk async for chunk in chunks]


async def call(address):
    async with parti.Client(address) as client:

        def van(**options):
            return client.entity(fleet.Van, "a", **{"timeout": 60} | options)

        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                outcome = await eval(line, {"van": van, "listed": listed, "Trip": fleet.Trip})
            except (parti.EntityError, parti.PartiError) as error:
                outcome = error
            sys.stdout.write(f"{outcome!r}\n")
            sys.stdout.flush()


async def call_sandbox(store, day):
    now = datetime(2030, 1, int(day), tzinfo=UTC)
    async with Sandbox(fleet.Van, store=store, now=now) as box:
        await box.advance()
        await call(box.sidecar.address)


command, *arguments = sys.argv[1:]
if command == "call":
    asyncio.run(call(*arguments))
elif command == "sandbox":
    asyncio.run(call_sandbox(*arguments))
elif command == "work":
    address, store, days = arguments
    ahead_s = int(days) * 86_400
    parti.EntityWorker(
        fleet.Van, address=address, store=store, clock=lambda: time.time() + ahead_s
    ).run_forever()
elif command == "check":
    check_shapes(*arguments, fleet.Van)
else:
    changed = ("Van.drive", "Van.replay") if fleet.Van.version == 2 else ()
    check_shapes(*arguments, fleet.Van, record=True, accept_results=dict.fromkeys(changed, 2))
