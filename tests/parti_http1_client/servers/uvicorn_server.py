"""FastAPI on uvicorn with default settings. A background task saves after the event stream."""

import asyncio
import os
import sys
from pathlib import Path

import uvicorn
from fastapi import BackgroundTasks, FastAPI, Request
from fastapi.responses import StreamingResponse

app = FastAPI()


async def save(conversation):
    await asyncio.sleep(0.05)
    Path(sys.argv[1], conversation.decode()).touch()  # noqa: ASYNC240


@app.post("/messages")
@app.post("/docs/{_key}")
async def chat(request: Request, tasks: BackgroundTasks):
    tasks.add_task(save, await request.body())
    return StreamingResponse(iter(["data: a\n\n"]), media_type="text/event-stream")


uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]))
