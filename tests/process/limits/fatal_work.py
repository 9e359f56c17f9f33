"""An application that dies in work that is no message: `reminder URL`, `feed URL` or `host -`."""

import asyncio
import os
import sys

import parti
from parti.redis import RedisStreams
from tests.parti_host.application import Application
from tests.process.http_workers.servers import PARTITIONS


class Report(parti.Entity):
    async def order(self) -> None:
        self.remind(Report.render, after=0.1)

    async def render(self) -> None:
        os._exit(9)


async def die(*_):
    os._exit(9)


async def serve_behind_the_host():
    application = Application(port=int(os.environ["PORT"]))
    application.turns["cancel"] = die
    await application.start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    kind, url = sys.argv[1:3]
    if kind == "reminder":
        parti.EntityWorker(Report, store=url).run_forever()
    elif kind == "feed":
        parti.Worker(
            die, sources=[RedisStreams("orders", url, partitions=PARTITIONS)]
        ).run_forever()
    else:
        asyncio.run(serve_behind_the_host())
