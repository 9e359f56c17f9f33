"""An erasure whose worker ended before it had deleted all tells.

`python -m tests.released.erased URL write` stores it. With `serve`, any release runs what is due.
"""

import asyncio
import sys
from datetime import timedelta
from unittest.mock import patch

import parti
from parti.entities import _limits
from parti.entities._runtime.committer import Committer
from parti.entities._runtime.due.scheduler import Scheduler
from parti.entities.testing import Sandbox
from tests.released.shop import NOW


class Inbox(parti.Entity):
    got: list[int] = parti.field(list)

    async def send(self, *numbers: int) -> None:
        for number in numbers:
            self.tell(Inbox.receive, "erased", number)

    async def receive(self, number: int) -> None:
        if number == 0 and self.attempt == 1:
            raise parti.RetryAfter(60)
        self.got.append(number)

    async def forget(self) -> None:
        self.erase_entity()

    async def read(self) -> list[int]:
        return self.got


async def write(url: str) -> None:
    async with Sandbox(Inbox, store=url, now=NOW) as box:
        for sender in "ab":
            await box.entity(Inbox, sender).send(*range(5))
        await box.advance()
        with (
            patch.object(_limits, "ERASED_PER_COMMIT", 2),
            patch.object(Committer, "_add_followers", lambda _, effect: effect.outcome()),
            patch.object(Scheduler, "expect"),
        ):
            await box.entity(Inbox, "erased").forget()


async def serve(url: str) -> list[int]:
    """Send one more tell, and return what the erased entity has received."""
    async with Sandbox(Inbox, store=url, now=NOW + timedelta(hours=1)) as box:
        await box.entity(Inbox, "a").send(99)
        await box.advance()
        return await box.entity(Inbox, "erased").read()


if __name__ == "__main__":
    step = {"write": write, "serve": serve}[sys.argv[2]]
    sys.stdout.write(repr(asyncio.run(step(sys.argv[1]))))
