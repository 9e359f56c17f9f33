"""Sends calls and inspections to entity workers, and turns their failures into `CliError`."""

import getpass
import json
import os
import time
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from parti_cli.connection import AppConnection
from parti_cli.errors import CliError
from parti_cli.output import json_text
from parti_cli.params.options import Settings
from parti_common.entities.attempts import Attempts, Failure, failure_in
from parti_common.formats.entity_calls import REPAIR_PREFIX, ROUTE_HEADER
from parti_proto import app_pb2
from parti_proto.errors_pb2 import EXECUTED_NO, REASON_INVALID_ARGUMENT

__all__ = ["RefusedError", "all_rows", "ask", "inspect", "repair_call", "signature"]

_NO_ENTITIES = "Do the workers of this cluster serve entities?"


class RefusedError(CliError):
    """A worker has refused a call, and would refuse a repeat."""

    code = ""  # classifies the cause


def ask(app: AppConnection, settings: Settings, key: str, payload: object) -> Any:
    """Send a call until it is answered, and return its result."""
    request = app_pb2.SendRequest(
        key=key.encode(),
        payload=msgspec.json.encode(payload),
        headers=app_pb2.Headers(values={ROUTE_HEADER: "1"}),
    )
    attempts = Attempts(time.monotonic(), settings.timeout_s)
    while True:
        try:
            answer = _decoded(app.call(app.stub.Send, request).payload)
        except CliError as error:
            if attempts.doubt:
                error.is_unknown = True
                error.message = (
                    f"{attempts.doubt} (it may have been executed); then: {error.message}"
                )
            raise
        failure = failure_in(answer.get("busy"), answer.get("unknown"))
        pause_s = None if failure is None else attempts.pause_after(failure, time.monotonic())
        if pause_s is None:
            break
        time.sleep(pause_s)
    if "ok" in answer:
        return answer["ok"]
    if "error" in answer:
        name, args = answer["error"]
        raise CliError(f"the method raised {signature(name, args, {})}")
    refusal = Failure(REASON_INVALID_ARGUMENT, EXECUTED_NO, answer.get("refused", ""))
    outcome = attempts.outcome(failure or refusal)
    if outcome.executed != EXECUTED_NO:
        raise CliError(f"{outcome.message} (it may have been executed)", is_unknown=True)
    if failure is not None:
        raise CliError(f"not executed: {failure.message}")
    refused = RefusedError(f"refused: {answer['refused']}")
    refused.code = answer.get("code", "")
    raise refused


def _decoded(payload: bytes) -> dict[str, Any]:
    try:
        answer = json.loads(payload)
    except ValueError:
        answer = None
    if not isinstance(answer, dict) or not {"ok", "error", "refused", "busy", "unknown"} & {
        *answer
    }:
        raise CliError(f"the worker replied {payload[:80]!r}", hint=_NO_ENTITIES)
    return answer


def inspect(
    app: AppConnection, settings: Settings, kind: str, what: str, *args: str, **query: Any
) -> Any:
    """Return what a worker reads about a kind, such as a page of its keys."""
    payload = {"call": kind, "inspect": what, "args": args, "kwargs": query}
    return ask(app, settings, query.get("key") or kind, payload)


def all_rows(
    app: AppConnection, settings: Settings, kind: str, what: str, *args: str, **query: Any
) -> Iterator[Any]:
    """Yield the rows of all pages of an inspection."""
    after = ["", ""]
    while after:
        page = inspect(app, settings, kind, what, *args, after=after, **query)
        yield from page["items"]
        after = page["after"]


def repair_call(kind: str, action: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Return the payload of a repair, without its id."""
    try:
        user = getpass.getuser()
    except KeyError, OSError:  # a container's user may have no name
        user = f"uid {os.getuid()}"
    return {"call": f"{kind}.{REPAIR_PREFIX}{action}", "kwargs": {**arguments, "by": user}}


def signature(name: str, args: Sequence[object], kwargs: dict[str, object]) -> str:
    """Return a call as Python would write it, with its arguments in JSON."""
    named = (f"{key}={json_text(value)}" for key, value in kwargs.items())
    return f"{name}({', '.join([*map(json_text, args), *named])})"
