"""The programs of the module `fleet` beside this file, for any release of parti.

    python main.py record|check FILE
    python main.py work ADDRESS STORE_URL DAYS_AHEAD
    python main.py call ADDRESS

The caller evaluates each line of its input, and prints the outcome.
"""

import asyncio
import sys
import time

import fleet

import parti
from parti.entities.testing import check_shapes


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


command, *arguments = sys.argv[1:]
if command == "call":
    asyncio.run(call(*arguments))
elif command == "work":
    address, store, days = arguments
    ahead_s = int(days) * 86_400
    parti.EntityWorker(
        fleet.Van, address=address, store=store, clock=lambda: time.time() + ahead_s
    ).run_forever()
else:
    check_shapes(*arguments, fleet.Van, record=command == "record")
