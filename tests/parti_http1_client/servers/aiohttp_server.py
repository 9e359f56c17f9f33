"""aiohttp, which reads and saves a conversation after the end of its event stream.

Its settings are the default ones, unless the last argument is `cancels`.
"""

import asyncio
import os
import sys
from pathlib import Path

from aiohttp import web


async def chat(request):
    await request.content.wait_eof()  # a response before the end of an upload ends the connection
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(request)
    await response.write(b"data: a\n\n")
    await response.write_eof()
    await asyncio.sleep(0.05)
    Path(sys.argv[1], await request.text()).touch()  # noqa: ASYNC240
    return response


app = web.Application()
app.router.add_post("/{path:.*}", chat)
options = {"handler_cancellation": True} if sys.argv[-1] == "cancels" else {}
web.run_app(app, host="127.0.0.1", port=int(os.environ["PORT"]), **options)
