"""`GET /openapi.json`: the description of the HTTP API, which is kept in `openapi.yaml`."""

import asyncio
import json
from functools import cache
from http import HTTPStatus
from importlib.resources import files

from parti_common.version import VERSION
from parti_server.http.exchange import HttpRequest, HttpResponse


async def describe_api(_request: HttpRequest) -> HttpResponse:
    """Answer with the description. Parsing it runs in a thread, so that no lease waits for it."""
    return HttpResponse(HTTPStatus.OK, await asyncio.to_thread(description), "application/json")


@cache
def description() -> bytes:
    """Return the OpenAPI description as JSON."""
    import yaml  # noqa: PLC0415 - most sidecars never need it

    text = files(__package__).joinpath("openapi.yaml").read_text("utf-8")
    document = yaml.load(text, yaml.CSafeLoader)
    document["info"]["version"] = VERSION
    return json.dumps(document).encode()
