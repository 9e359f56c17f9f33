"""The test application with the map `events`, so it speaks protocol 3."""

import json
from urllib.parse import urlsplit

from tests.parti.entities.kinds import GATES
from tests.parti_host.application import Application, Line, Response, http


async def fetch(turn: Line, wanted: Line) -> Response:
    """Read entries with the URL of a request line."""
    at, body = urlsplit(turn["read"]), json.dumps({"map": "events"} | wanted)
    return await http(turn["read"], f"{at.path}?{at.query}", body.encode())


async def entries(turn: Line, wanted: Line, gate: str = "") -> Line:
    if gate:
        await GATES[gate].pass_through()
    got = await fetch(turn, wanted)
    return {"ok": got.body["entries"] if got.status == 200 else f"{got.status} {got.body}"}


def use_map(app: Application) -> Application:
    app.more |= {"maps": ["events"], "fan_out": ["follow"]}
    app.shared |= {"entries": entries, "dictate": app.answer, "follow": app.read}
    app.modes["follow"] = "watch"
    return app
