"""Starts releases of one kind on a database, with this version of parti or with the last one.

As a program, it reads the arguments of `starts` as lines of JSON, and prints each result.
"""

import asyncio
import json
import sys

import parti
from parti.entities.testing import Sandbox


async def starts(url: str, fields: str, sets: str | None = None, version: int = 1) -> bool:
    """Return whether a release starts. It saves an entity with 1 in `sets`, unless that is None."""

    async def touch(self) -> None:
        self.turns += 1
        for name in sets or "":
            setattr(self, name, 1)

    names = ["turns", *fields]
    body = {"__annotations__": dict.fromkeys(names, int), **dict.fromkeys(names, 0)}
    cls = type("Account", (parti.Entity,), body | {"touch": touch, "version": version})
    try:
        async with Sandbox(cls, store=url, partitions=1) as box:
            if sets is not None:
                await box.entity(cls, "k").touch()
    except TypeError as error:
        if "read as defaults" not in str(error):
            raise
        return False
    return True


if __name__ == "__main__":
    for line in sys.stdin:
        sys.stdout.write(json.dumps(asyncio.run(starts(*json.loads(line)))) + "\n")
        sys.stdout.flush()
