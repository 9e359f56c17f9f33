"""Sanic with its default settings. It saves a conversation after the end of its event stream."""

import asyncio
import os
import sys
from pathlib import Path

import sanic

app = sanic.Sanic("chat")


@app.post("/<_path:path>")
async def chat(request, _path):
    response = await request.respond(content_type="text/event-stream")
    await response.send("data: a\n\n")
    await response.eof()
    await asyncio.sleep(0.05)
    Path(sys.argv[1], request.body.decode()).touch()  # noqa: ASYNC240


app.run("127.0.0.1", int(os.environ["PORT"]), single_process=True, motd=False)
