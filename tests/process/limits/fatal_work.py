"""An application that dies in work that is no message: `reminder URL`, `feed URL` or `host -`.

The SDK postpones each retry after a crash for longer than a partition is suspect.
"""

import asyncio
import os
import sys

import parti
from parti.entities import _limits as entity_limits
from parti.feeds import _limits as feed_limits
from parti.redis import RedisStreams
from parti_common.net.backoff import Schedule
from parti_shard.limits import RouterLimits
from tests.parti_host.application import Application
from tests.process.http_workers.servers import PARTITIONS

POSTPONED_MS = RouterLimits().suspect_ms + 3_000


class Report(parti.Entity):
    async def order(self) -> None:
        self.remind(Report.render, after=0.1)

    async def render(self) -> None:
        os._exit(9)


async def die(*_):
    os._exit(9)


async def serve_behind_the_host():
    application = Application(port=int(os.environ["PORT"]))
    application.turns["cancel"] = application.turns["add"] = die
    await application.start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    kind, url = sys.argv[1:3]
    entity_limits.CRASH_RETRIES = feed_limits.CRASH_BACKOFF = Schedule(POSTPONED_MS, POSTPONED_MS)
    if kind == "reminder":
        parti.EntityWorker(Report, store=url).run_forever()
    elif kind == "feed":
        parti.Worker(
            die, sources=[RedisStreams("orders", url, partitions=PARTITIONS)]
        ).run_forever()
    else:
        asyncio.run(serve_behind_the_host())
