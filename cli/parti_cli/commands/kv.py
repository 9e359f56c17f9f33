"""`parti kv`: the replicated key-value store from the command line."""

import base64
import sys
from typing import Any

import click

from parti_cli import output
from parti_cli.errors import CliError
from parti_cli.params.numbers import Whole
from parti_cli.params.options import REVISION_MAX, Settings, app_options, as_bytes
from parti_common.text.escapes import visible
from parti_proto import kv_pb2

__all__ = ["kv"]

_STDIN = "-"


@click.group()
def kv() -> None:
    """Read and change the replicated key-value store.

    Reads are linearizable. KEY and VALUE are text; VALUE `-` is standard input, unchanged. Every
    change has a revision. JSON shows what is not UTF-8 as key_base64 and value_base64.
    """


@kv.command()
@click.argument("key")
@click.option("--stale", is_flag=True, help="Read this sidecar's copy, which may lag.")
@app_options
def get(settings: Settings, key: str, *, stale: bool) -> None:
    """Print the value of a key; fails if the key does not exist.

    A pipe or a file gets the raw bytes. A terminal gets escapes for control characters.
    JSON: {key, value, revision, created}.
    """
    with settings.app() as app:
        request = kv_pb2.KvGetRequest(key=as_bytes(key), stale=stale)
        reply: kv_pb2.KvGetReply = app.call(app.kv.Get, request)
    if not reply.found:
        raise CliError(f"there is no key {key}")
    if settings.as_json:
        revisions = {"revision": reply.revision, "created": reply.created}
        output.document(_text("key", as_bytes(key)) | _text("value", reply.value) | revisions)
        return
    if sys.stdout.isatty():
        output.echo(reply.value.decode(errors="backslashreplace"), multiline=True)
    else:
        sys.stdout.buffer.write(reply.value)
        sys.stdout.flush()


@kv.command()
@click.argument("key")
@click.argument("value")
@app_options
def put(settings: Settings, key: str, value: str) -> None:
    """Set a key.

    JSON: {revision}.
    """
    with settings.app() as app:
        request = kv_pb2.KvPutRequest(key=as_bytes(key), value=_value(value))
        reply: kv_pb2.KvWriteReply = app.call(app.kv.Put, request)
    _print_revision(settings, reply)


@kv.command()
@click.argument("key")
@click.option("--expect", type=Whole(1, REVISION_MAX), help="Only at this revision.")
@app_options
def delete(settings: Settings, key: str, expect: int | None) -> None:
    """Delete a key; fails if it does not exist.

    JSON: {revision}.
    """
    with settings.app() as app:
        request = kv_pb2.KvDeleteRequest(key=as_bytes(key), expect=expect)
        reply: kv_pb2.KvWriteReply = app.call(app.kv.Delete, request)
    if reply.compare_failed:
        raise _not_as_expected(key, reply.revision)
    if not reply.changed:
        raise CliError(f"there is no key {key}")
    _print_revision(settings, reply)


@kv.command()
@click.argument("key")
@click.argument("value")
@click.option(
    "--expect",
    type=Whole(0, REVISION_MAX),
    required=True,
    help="The key's current revision; 0 if it must not exist.",
)
@app_options
def cas(settings: Settings, key: str, value: str, expect: int) -> None:
    """Compare and set: set a key only if it is at a revision; fails if it is not.

    JSON: {revision}.
    """
    with settings.app() as app:
        request = kv_pb2.KvCompareAndSetRequest(
            key=as_bytes(key), value=_value(value), expect=expect
        )
        reply: kv_pb2.KvWriteReply = app.call(app.kv.CompareAndSet, request)
    if reply.compare_failed:
        raise _not_as_expected(key, reply.revision)
    _print_revision(settings, reply)


@kv.command(name="list")
@click.argument("prefix", default="")
@click.option("--keys-only", is_flag=True, help="Omit the values.")
@app_options
def list_keys(settings: Settings, prefix: str, *, keys_only: bool) -> None:
    """List the keys with a prefix, in order.

    JSON, one line each: {key, value, revision, created}.
    """
    rows: list[tuple[str, int, str]] = []
    with settings.app() as app:
        request = kv_pb2.KvRangeRequest(prefix=as_bytes(prefix), keys_only=keys_only)
        more = True
        while more:
            page: kv_pb2.KvRangeReply = app.call(app.kv.Range, request)
            if settings.as_json:
                output.lines([_item_json(item, keys_only=keys_only) for item in page.items])
            else:
                rows += [(visible(x.key), x.revision, visible(x.value)) for x in page.items]
            more = page.more
            if more:
                request.after = page.items[-1].key
    if not settings.as_json:
        columns = ("key", "revision") if keys_only else ("key", "revision", "value")
        output.table(columns, [row[: len(columns)] for row in rows])


@kv.command()
@click.argument("prefix", default="")
@click.option(
    "--after", type=Whole(0, REVISION_MAX), help="Start after this revision; default: now."
)
@app_options
def watch(settings: Settings, prefix: str, after: int | None) -> None:
    """Print every change to keys with a prefix until Ctrl-C.

    JSON, one line each: {revision, key, value} or {revision, key, deleted: true}.
    """
    with settings.app() as app:
        request = kv_pb2.KvWatchRequest(prefix=as_bytes(prefix), after=after)
        for reply in app.stream(app.kv.Watch, request):
            for change in reply.changes:
                _print_change(settings, change)
            sys.stdout.flush()
    raise CliError("the sidecar ended the watch", hint="Is it stopping? Watch another one.")


def _print_change(settings: Settings, change: kv_pb2.KvChange) -> None:
    if settings.as_json:
        what = {"deleted": True} if change.deleted else _text("value", change.value)
        output.line({"revision": change.revision} | _text("key", change.key) | what)
    elif change.deleted:
        output.echo(f"{change.revision}: {visible(change.key)} deleted")
    else:
        output.echo(f"{change.revision}: {visible(change.key)} = {visible(change.value)}")


def _print_revision(settings: Settings, reply: kv_pb2.KvWriteReply) -> None:
    if settings.as_json:
        output.document({"revision": reply.revision})
    else:
        output.echo(f"revision {reply.revision}")


def _not_as_expected(key: str, revision: int) -> CliError:
    if revision:
        return CliError(f"{key} is at revision {revision}")
    return CliError(f"there is no key {key}")


def _item_json(item: kv_pb2.KvItem, *, keys_only: bool) -> dict[str, Any]:
    value = {} if keys_only else _text("value", item.value)
    return _text("key", item.key) | value | {"revision": item.revision, "created": item.created}


def _value(given: str) -> bytes:
    return sys.stdin.buffer.read() if given == _STDIN else as_bytes(given)


def _text(name: str, data: bytes) -> dict[str, Any]:
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}
