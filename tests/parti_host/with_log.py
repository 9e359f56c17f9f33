"""The test application after an update: its `lines` are a log, so it speaks protocol 2."""

from urllib.parse import urlencode, urlsplit

from tests.parti.entities.kinds import GATES
from tests.parti_host.application import Application, Line, Response, http


async def fetch(turn: Line, start: object, limit: object, log: str = "lines") -> Response:
    """Read entries with the URL of a request line."""
    at, query = urlsplit(turn["read"]), urlencode({"log": log, "start": start, "limit": limit})
    return await http(turn["read"], f"{at.path}?{at.query}&{query}", method="GET")


async def add(turn: Line, line: object = "x") -> Line:
    return {"ok": turn["logs"]["lines"]["end"] + 1, "append": {"lines": [line]}}


async def read(turn: Line, gate: str = "") -> Line:
    if gate:
        await GATES[gate].pass_through()
    first, end = turn["logs"]["lines"].values()
    got = await fetch(turn, first, end - first)
    if got.status != 200:
        return {"failed": f"{got.status} {got.body}"}
    return {"ok": [entry["value"] for entry in got.body["entries"]]}


def use_log(app: Application) -> Application:
    app.more["logs"] = ["lines"]
    app.turns |= {"add": add, "review": read}
    app.shared["read"] = read
    return app
