"""Serves the fleet tracker with whichever release of parti runs this: `... URL`.

With keys after the URL, it only drives these vehicles in a sandbox: `... URL VERSION KEY...`.
"""

import asyncio
import sys

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.database import fleet, fleet_v1


async def drive(url, version, keys):
    """Drive each vehicle one unit, with the class of that version."""
    kind = {1: fleet_v1.Vehicle, 2: fleet.Vehicle}[version]
    async with Sandbox(kind, store=url) as box:
        await asyncio.gather(*(box.entity(kind, key).drive(1) for key in keys))


if __name__ == "__main__":
    if len(sys.argv) > 2:
        asyncio.run(drive(sys.argv[1], int(sys.argv[2]), sys.argv[3:]))
    else:
        parti.EntityWorker(fleet.Vehicle, store=sys.argv[1]).run_forever()
