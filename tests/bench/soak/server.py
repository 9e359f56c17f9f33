"""The server behind the soak's gateway: `python -m tests.bench.soak.server PORT FOLDER`.

It has the methods of `accounts.py` at the paths of the call route, and a WebSocket for viewers.
All pods append their deposits to the files of one folder.
"""

import asyncio
import sys
from pathlib import Path

from aiohttp import web

from tests.process.ports import HOST

FOLDER = web.AppKey("folder", Path)
routes = web.RouteTableDef()


@routes.post("/v1/entities/Account/{method}")
async def call(request: web.Request) -> web.Response:
    file = request.app[FOLDER] / request.query["key"]
    match request.match_info["method"], await request.json():
        case "deposit", [deposit]:
            with file.open("a") as lines:
                lines.write(f"{deposit['serial']}\n")
            return web.json_response(deposit["text"])
        case "balance", []:
            serials = file.read_text().split() if file.exists() else []
            return web.json_response([len(serials), sum(map(int, serials))])
        case "fail", [_]:
            return web.Response(status=500, text="a planned failure")
        case "linger", [text]:
            await asyncio.sleep(1)
            return web.json_response(text)
        case "write", [_]:
            return web.json_response(None)
    raise web.HTTPNotFound


@routes.get("/v1/entities/Account/follow")
async def echo(request: web.Request) -> web.WebSocketResponse:
    socket = web.WebSocketResponse()
    await socket.prepare(request)
    async for message in socket:
        await socket.send_str(message.data)
    return socket


@routes.get("/health")
async def health(_: web.Request) -> web.Response:
    return web.Response()


if __name__ == "__main__":
    app = web.Application()
    app[FOLDER] = Path(sys.argv[2])
    app[FOLDER].mkdir(exist_ok=True)
    app.add_routes(routes)
    web.run_app(app, host=HOST, port=int(sys.argv[1]), shutdown_timeout=2)
