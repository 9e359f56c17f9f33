"""Post a feed's records to a server in any language: `python to_http.py STREAM URL`.

This program is the pod's worker, and needs aiohttp. A record is done when the server answers 2xx.
After a timeout or a lost lease the server may still be running it, so fence with `Parti-Epoch`.
"""

import sys
from functools import partial
from http import HTTPStatus
from urllib.parse import quote

import aiohttp

import parti
from parti.feeds import FeedMessage
from parti.nats import NatsStream

TIMEOUT = aiohttp.ClientTimeout(total=60)
PAUSE_S = 0.5


async def post(url: str, message: parti.Message) -> bytes:
    headers = {
        "Parti-Key": quote(message.key, safe=""),
        "Parti-Partition": str(message.partition),
        "Parti-Epoch": str(message.epoch),
    }
    if isinstance(message, FeedMessage):
        headers["Parti-Position"] = message.position
    session = worker.resources
    request = session.post(url, data=message.payload, headers=headers, allow_redirects=False)
    try:
        async with request as answer:
            if answer.status == HTTPStatus.TOO_MANY_REQUESTS:
                raise parti.GiveBack("the server is busy", after=PAUSE_S)
            if answer.status >= HTTPStatus.MULTIPLE_CHOICES:
                raise RuntimeError(f"{url} has answered {answer.status}")
            return await answer.read()
    except aiohttp.ClientConnectorError as error:  # nothing was sent, so this is no attempt
        raise parti.GiveBack(str(error), after=PAUSE_S) from None


if __name__ == "__main__":
    stream, url = sys.argv[1:]
    worker: parti.Worker[aiohttp.ClientSession] = parti.Worker(
        partial(post, url),
        sources=[NatsStream(stream)],
        lifespan=lambda: aiohttp.ClientSession(timeout=TIMEOUT),
    )
    worker.run_forever()
