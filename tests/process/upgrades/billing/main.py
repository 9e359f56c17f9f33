"""The worker and a caller of the module `billing` beside this file, for any release of parti.

    python main.py work STORE_URL
    python main.py call ADDRESS KEY=POSITION...
    python main.py sandbox STORE_URL DAY FIRST END

The caller books for each key until its input ends, and prints the key of each answered call.
The sandbox books these positions on that day of January 2030. Version 3 then prints the account.
"""

import asyncio
import json
import sys
from datetime import UTC, datetime
from decimal import Decimal
from zoneinfo import ZoneInfo

import billing

import parti
from parti.entities.testing import Sandbox


def item(position):
    at = datetime(2030, 1, 1, tzinfo=UTC if position % 3 else ZoneInfo("CET"))
    version, cents = billing.Account.version, position + 1
    if version == 3 and position % 2:
        return billing.Credit(cents=-cents, at=at)
    cls = billing.Refund if position % 2 else billing.Charge
    return cls(euros=Decimal(cents) / 100, at=at) if version == 1 else cls(cents=cents, at=at)


async def book(client, key, position, stopping):
    while not stopping.done():
        account = client.entity(billing.Account, key, timeout=480)
        assert await account.book(item(position), remind=position % 5 < 2) == position
        sys.stdout.write(f"{key}\n")
        sys.stdout.flush()
        position += 1
        await asyncio.sleep(0.3)


async def call(address, *starts):
    stopping = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    async with parti.Client(address) as client, asyncio.TaskGroup() as load:
        for key, position in (start.split("=") for start in starts):
            load.create_task(book(client, key, int(position), stopping))


async def book_in_sandbox(store, day, first, end):
    now = datetime(2030, 1, int(day), tzinfo=UTC)
    async with Sandbox(billing.Account, store=store, now=now) as box:
        await box.advance()
        account = box.entity(billing.Account, "a")
        for position in range(int(first), int(end)):
            assert await account.book(item(position), remind=position % 5 < 2) == position
        if billing.Account.version == 3:
            sys.stdout.write(json.dumps(await account.read()))


if sys.argv[1] == "sandbox":
    asyncio.run(book_in_sandbox(*sys.argv[2:]))
elif sys.argv[1] == "work":
    parti.EntityWorker(billing.Account, store=sys.argv[2]).run_forever()
else:
    asyncio.run(call(*sys.argv[2:]))
