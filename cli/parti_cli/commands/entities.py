"""`parti entities`: inspect, call and repair entities through their workers."""

from __future__ import annotations

import getpass
import json
import os
import time
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from itertools import islice
from typing import Any

import click
import msgspec
from msgspec import Raw

from parti_cli import output
from parti_cli.connection import AppConnection
from parti_cli.errors import CliError, UsageError
from parti_cli.params.numbers import Whole
from parti_cli.params.options import Settings, app_options
from parti_common.entities.attempts import Attempts, Failure, failure_in
from parti_common.formats.entity_calls import REPAIR_PREFIX, ROUTE_HEADER
from parti_common.text.escapes import visible_json
from parti_proto import app_pb2
from parti_proto.errors_pb2 import EXECUTED_NO, REASON_INVALID_ARGUMENT

__all__ = ["entities"]

_NO_ENTITIES = "Do the workers of this cluster serve entities?"
# How workers refuse an inspection or a repair that their release does not have.
_OLDER_WORKER = ("not 'inspect'", "unknown field `log`", f"has no method '{REPAIR_PREFIX}")

_limit_option = click.option(
    "--limit", type=Whole(min=0), default=1_000, show_default=True, help="The most rows; 0 for all."
)
_id_option = click.option(
    "--id", "call_id", help="Calls with one id have one effect; default: a new one."
)


@click.group()
def entities() -> None:
    """Inspect, call and repair entities, in whichever language they are written."""


@entities.command("list")
@click.argument("kind", required=False)
@_limit_option
@app_options
def list_(settings: Settings, kind: str | None, limit: int) -> None:
    """List the keys of KIND that have saved state; without KIND, list the kinds.

    JSON, one line each: {key}, or {kind, version, methods}.
    """
    with settings.app() as app:
        if kind is not None:
            for row in _rows(app, settings, kind, "keys", limit):
                output.echo(_json(row) if settings.as_json else row["key"])
            return
        kinds = _inspect(app, settings, "kinds", "kinds")
    if settings.as_json:
        for row in kinds:
            output.line(row)
    else:
        rows = [(x["kind"], x["version"], ", ".join(x["methods"])) for x in kinds]
        output.table(("kind", "version", "methods"), rows)


@entities.command()
@click.argument("kind")
@click.argument("key")
@app_options
def show(settings: Settings, kind: str, key: str) -> None:
    """Show the saved state of an entity; exit with 1 if it has none.

    The revision, which `set` needs, and the bounds of its logs go to standard error.
    JSON: {version, state, revision, logs}. Bytes are base64.
    """
    with settings.app() as app:
        saved = _inspect(app, settings, kind, "state", key=key)
    if saved is None:
        raise CliError(f"{kind} {key!r} has no saved state")
    output.document(saved if settings.as_json else saved["state"])
    if not settings.as_json and "revision" in saved:
        output.note(f"revision {saved['revision']}")
        for name, bounds in saved.get("logs", {}).items():
            output.note(f"log {name}: first {bounds['first']}, end {bounds['end']}")


@entities.command()
@click.argument("kind")
@click.argument("key")
@click.argument("name", metavar="LOG")
@click.option("--start", type=int, default=0, help="The first position; -20 for the last 20.")
@_limit_option
@app_options
def log(settings: Settings, kind: str, key: str, name: str, start: int, limit: int) -> None:
    """List the saved entries of an entity's LOG, each after its position.

    JSON, one line each: {position, version, value}.
    """
    with settings.app() as app:
        for row in _rows(app, settings, kind, "log", limit, key=key, log=name, start=start):
            output.echo(
                _json(row) if settings.as_json else f"{row['position']} {_json(row['value'])}"
            )


@entities.command()
@click.argument("kind")
@click.argument("key", required=False)
@_limit_option
@app_options
def reminders(settings: Settings, kind: str, key: str | None, limit: int) -> None:
    """List the reminders and waiting tells of KIND, or of one entity. Tells are named ~...

    JSON, one line each: {key, name, method, args, kwargs, at_ms, every_ms, cron, timezone,
    failures, error}.
    """
    with settings.app() as app:
        rows = _rows(app, settings, kind, "reminders", limit, key=key)
        if settings.as_json:
            for row in rows:
                output.line(row)
        else:
            columns = ("key", "name", "call", "due", "repeats", "failures", "last error")
            output.table(columns, [*map(_reminder_cells, rows)])


@entities.command()
@click.argument("kind")
@click.argument("key")
@click.argument("method")
@click.argument("arguments", nargs=-1, metavar="[ARGUMENT]...")
@_id_option
@app_options
def call(
    settings: Settings,
    kind: str,
    key: str,
    method: str,
    arguments: tuple[str, ...],
    call_id: str | None,
) -> None:
    """Call a method and print its result as JSON; exit with 1 unless it succeeds.

    An ARGUMENT is JSON, or else text: 2, '"2"', '[1, 2]', alice. Put -- before a negative number.
    """
    payload = {"call": f"{kind}.{method}", "args": [*map(_argument, arguments)]}
    output.document(_once(settings, key, payload, call_id))


@entities.command("set")
@click.argument("kind")
@click.argument("key")
@click.argument("field")
@click.argument("value")
@click.option("--revision", required=True, help="The revision that `show` printed.")
@_id_option
@app_options
def set_(
    settings: Settings,
    kind: str,
    key: str,
    field: str,
    value: str,
    revision: str,
    call_id: str | None,
) -> None:
    """Repair: replace one FIELD of an entity's saved state, unless that has changed since `show`.

    VALUE is JSON, or else text. Put -- before a negative number. JSON: {revision, problem}.
    """
    arguments = {"name": field, "value": _argument(value), "revision": revision.strip().lower()}
    result = _repair(settings, kind, key, call_id, "set", arguments)
    _report(settings, result, f"{field} is set; the revision is now {result['revision']}")
    if result["problem"]:
        output.note(f"the entity still cannot be read: {result['problem']}")


@entities.command()
@click.argument("kind")
@click.argument("key")
@click.option("--erase", is_flag=True, help="Also delete its reminders and the tells to it.")
@_id_option
@app_options
def delete(settings: Settings, kind: str, key: str, call_id: str | None, *, erase: bool) -> None:
    """Repair: delete an entity's state and logs. Without --erase, its reminders and tells stay."""
    _repair(settings, kind, key, call_id, "erase" if erase else "delete", {})
    _report(settings, {}, f"{kind} {key} is {'erased' if erase else 'deleted'}")


@entities.command()
@click.argument("kind")
@click.argument("key")
@click.argument("name")
@_id_option
@app_options
def cancel_reminder(
    settings: Settings, kind: str, key: str, name: str, call_id: str | None
) -> None:
    """Repair: delete the reminder or tell that `reminders` lists as NAME."""
    _repair(settings, kind, key, call_id, "cancel-reminder", {"name": name})
    _report(settings, {}, f"{name} is cancelled")


@entities.command()
@click.argument("kind")
@click.argument("key")
@click.argument("name")
@_id_option
@app_options
def run_reminder(settings: Settings, kind: str, key: str, name: str, call_id: str | None) -> None:
    """Repair: let the reminder or tell NAME run now. A repeating one keeps its schedule.

    This does not wait for its turn. If that fails, `reminders` shows the error.
    """
    _repair(settings, kind, key, call_id, "run-reminder", {"name": name})
    _report(settings, {}, f"{name} is due now")


def _repair(
    settings: Settings,
    kind: str,
    key: str,
    call_id: str | None,
    action: str,
    arguments: dict[str, Any],
) -> Any:
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # a container's user may have no name
        user = f"uid {os.getuid()}"
    payload = {"call": f"{kind}.{REPAIR_PREFIX}{action}", "kwargs": {**arguments, "by": user}}
    return _once(settings, key, payload, call_id)


def _report(settings: Settings, result: object, text: str) -> None:
    if settings.as_json:
        output.document(result)
    else:
        output.echo(text)


def _once(settings: Settings, key: str, payload: dict[str, Any], call_id: str | None) -> Any:
    """Send a call under an id and return its result. If its outcome is unknown, name the id."""
    name = call_id or os.urandom(12).hex()
    with settings.app() as app:
        try:
            return _ask(app, settings, key, {**payload, "id": name})
        except CliError as error:
            repeat = f"Repeat it with --id {name}, so that it cannot run twice."
            error.hint = error.hint or (repeat if "may have been executed" in error.message else "")
            raise


def _argument(text: str) -> object:
    """Return JSON as it was typed, because only the worker knows which digits a number needs."""
    written = text.removeprefix("\N{BYTE ORDER MARK}")  # as in a file that Windows has saved
    try:
        msgspec.json.decode(written, type=Raw)
        return Raw(msgspec.json.format(written, indent=-1))
    except (ValueError, msgspec.DecodeError) as error:
        if written.lstrip()[:1] in ("[", "{", '"'):
            hint = "To pass it as text, write it as a JSON string."
            raise UsageError(f"{text} is not JSON: {error}", hint=hint) from None
        return text


def _ask(app: AppConnection, settings: Settings, key: str, payload: object) -> Any:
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
        raise CliError(f"the method raised {_signature(name, args, {})}")
    refusal = Failure(REASON_INVALID_ARGUMENT, EXECUTED_NO, answer.get("refused", ""))
    outcome = attempts.outcome(failure or refusal)
    if outcome.executed != EXECUTED_NO:
        raise CliError(f"{outcome.message} (it may have been executed)")
    if failure is not None:
        raise CliError(f"not executed: {failure.message}")
    hint = "Update the workers." if any(x in answer["refused"] for x in _OLDER_WORKER) else ""
    raise CliError(f"refused: {answer['refused']}", hint=hint)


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


def _inspect(app: AppConnection, settings: Settings, kind: str, what: str, **query: Any) -> Any:
    payload = {"call": kind, "inspect": what, "kwargs": query}
    return _ask(app, settings, query.get("key") or kind, payload)


def _rows(
    app: AppConnection, settings: Settings, kind: str, what: str, limit: int, **query: Any
) -> Iterator[Any]:
    """Yield the rows of all pages, up to the limit."""

    def every_row() -> Iterator[Any]:
        after = ["", ""]
        while after:
            page = _inspect(app, settings, kind, what, after=after, **query)
            yield from page["items"]
            after = page["after"]

    rows = every_row()
    yield from islice(rows, limit or None)
    if next(rows, None) is not None:
        output.note(f"there are more than {limit}: --limit 0 lists all")


def _reminder_cells(row: dict[str, Any]) -> tuple[object, ...]:
    repeats = f"every {row['every_ms'] / 1000:g} s" if row["every_ms"] else "-"
    return (
        row["key"],
        row["name"],
        _signature(row["method"], row["args"], row["kwargs"]),
        datetime.fromtimestamp(row["at_ms"] / 1000, UTC).isoformat(timespec="seconds"),
        f"{row['cron']} {row['timezone']}" if row["cron"] else repeats,
        row["failures"],
        row.get("error") or "-",
    )


def _signature(name: str, args: Sequence[object], kwargs: dict[str, object]) -> str:
    named = (f"{key}={_json(value)}" for key, value in kwargs.items())
    return f"{name}({', '.join([*map(_json, args), *named])})"


def _json(value: object) -> str:
    return visible_json(json.dumps(value, ensure_ascii=False))
