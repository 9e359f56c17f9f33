"""`parti feeds`: show and set the positions of feeds."""

from datetime import datetime
from itertools import groupby
from typing import Any

import click
from msgspec.structs import replace

from parti_cli import output
from parti_cli.connection import AppConnection
from parti_cli.errors import CliError
from parti_cli.params.options import PARTITION, Settings, app_options, as_bytes
from parti_common.formats.checkpoints import (
    PREFIX,
    Checkpoint,
    Slot,
    checkpoint_of,
    current,
    slot_of,
)
from parti_proto import kv_pb2

__all__ = ["feeds"]

_TRIES_MAX = 100  # compare-and-set attempts, which race with the owner's commits


@click.group()
def feeds() -> None:
    """Show how far workers have read their feeds, and set positions.

    Owners store their lag every 5 seconds. These commands do not connect to a broker.
    """


@feeds.command("list")
@click.argument("feed", required=False)
@app_options
def list_(settings: Settings, feed: str | None) -> None:
    """List all feeds, or the partitions of one feed.

    JSON: [{feed, partitions, lag, stalled, dead_letters, gaps, strays, error}]; of one feed:
    [{partition, epoch, position, wanted, lag, dead_letters, gaps, error}]. Unknown counts are null.
    """
    with settings.app() as app:
        found = current(_read(app, feed))
    if feed is None:
        by_feed = groupby(found, key=lambda slot: slot.feed)
        rows = [
            _summary(name, [found[slot] for slot in slots], settings) for name, slots in by_feed
        ]
    else:
        rows = [_detail(slot, checkpoint) for slot, checkpoint in found.items()]
    if settings.as_json:
        output.document(rows)
    elif rows:
        titles = [name.replace("_", " ") for name in rows[0]]
        output.table(titles, [[_cell(value) for value in row.values()] for row in rows])
    else:
        output.note("no worker has read a feed yet")


@feeds.command("set-position")
@click.argument("feed")
@click.option("--to", metavar="first|new|TIME", help="A time is like 2026-05-01T12:00Z.")
@click.option("--after", metavar="POSITION", help="Continue after this position.")
@click.option("--partition", type=PARTITION, help="Only this partition.")
@click.option("--all", "everywhere", is_flag=True, help="Every partition.")
@app_options
def set_position(
    settings: Settings,
    feed: str,
    to: str | None,
    after: str | None,
    partition: int | None,
    *,
    everywhere: bool,
) -> None:
    """Skip records, or run them again. Running workers follow within 5 seconds.

    JSON: {partitions}.
    """
    if (partition is not None) == everywhere:
        raise click.UsageError("give either --partition or --all")
    if after is not None and everywhere:
        raise click.UsageError("a position belongs to one partition: give --partition")
    wanted = _wanted(to, after)
    with settings.app() as app:
        found = current(_read(app, feed))
        if any(one.volatile for one in found.values()):
            raise CliError(f"feed {feed} has no positions, because its broker stores no records")
        slots = [one for one in found if partition in (None, one.partition)]
        if not slots:
            raise CliError(f"feed {feed} has not been read in partition {partition}")
        for slot in slots:
            _set(app, slot, wanted)
    if settings.as_json:
        output.document({"partitions": [slot.partition for slot in slots]})
    else:
        where = f"{len(slots)} partitions" if everywhere else f"partition {partition}"
        output.echo(f"the position of {feed} is set in {where}")


@feeds.command()
@click.argument("feed")
@click.confirmation_option(prompt="A worker that still has this feed will restart it. Continue?")
@app_options
def forget(settings: Settings, feed: str) -> None:
    """Delete the positions and metrics of a feed that is no longer used.

    JSON: {deleted}.
    """
    with settings.app() as app:
        # Delete the positions of partitions from before a split first, so that no owner falls back
        # on them.
        slots = sorted(_read(app, feed))
        for slot in slots:
            app.call(app.kv.Delete, kv_pb2.KvDeleteRequest(key=slot.key.encode()))
    if settings.as_json:
        output.document({"deleted": len(slots)})
    else:
        output.echo(f"{feed} is forgotten")


def _wanted(to: str | None, after: str | None) -> str:
    to, after = (to or "").strip(), (after or "").strip()
    if bool(to) == bool(after):
        raise click.UsageError("give either --to or --after")
    if after:
        if not after.isprintable():
            raise click.UsageError(f"invalid position {after!r}: use printable text")
        return f"after:{after}"
    if to.lower() in ("first", "new"):
        return to.lower()
    try:
        moment = datetime.fromisoformat(to.upper().replace(" UTC", "Z"))
    except ValueError:
        raise click.UsageError(f"{to} is not first, new or a time like 2026-05-01T12:00Z") from None
    if moment.tzinfo is None:
        raise click.UsageError(f"{to} has no time zone: for UTC write {moment.isoformat()}Z")
    return f"time:{moment.isoformat()}"


def _read(app: AppConnection, feed: str | None) -> dict[Slot, Checkpoint]:
    request = kv_pb2.KvRangeRequest(prefix=as_bytes(PREFIX if feed is None else f"{PREFIX}{feed}/"))
    found = {}
    while True:
        reply: kv_pb2.KvRangeReply = app.call(app.kv.Range, request)
        for item in reply.items:
            slot, checkpoint = slot_of(item.key), checkpoint_of(item.value)
            if slot is not None and checkpoint is not None:
                found[slot] = checkpoint
        if not reply.more:
            break
        request.after = reply.items[-1].key
    if feed is not None and not found:
        raise CliError(f"there is no feed {feed}: `parti feeds list` shows all feeds")
    return found


def _set(app: AppConnection, slot: Slot, wanted: str) -> None:
    """Store the position at which a user wants a feed to continue. The checkpoint's epoch is
    unchanged, so former owners stay fenced out.
    """
    key = slot.key.encode()
    for _ in range(_TRIES_MAX):
        now: kv_pb2.KvGetReply = app.call(app.kv.Get, kv_pb2.KvGetRequest(key=key))
        value = replace(checkpoint_of(now.value) or Checkpoint(0), wanted=wanted).encoded()
        request = kv_pb2.KvCompareAndSetRequest(key=key, value=value, expect=now.revision)
        if not app.call(app.kv.CompareAndSet, request).compare_failed:
            return
    raise CliError(
        f"partition {slot.partition} commits faster than this connection answers, so it and the "
        "later ones are not set: run the command in a pod of the cluster"
    )


def _summary(name: str, checkpoints: list[Checkpoint], settings: Settings) -> dict[str, Any]:
    # Scripts take an error for a stalled feed, and strays may belong to another application.
    stray_text = "" if settings.as_json else checkpoints[0].stray_text
    lags = [one.lag for one in checkpoints if one.lag is not None]
    errors = [one.error for one in checkpoints if one.error]
    return {
        "feed": name,
        "partitions": len(checkpoints),
        "lag": sum(lags) if len(lags) == len(checkpoints) else None,
        "stalled": len(errors),
        "dead_letters": sum(one.dead_letters for one in checkpoints),
        "gaps": sum(one.gaps for one in checkpoints),
        "strays": checkpoints[0].strays,
        "error": _joined(*errors[:1], stray_text),
    }


def _detail(slot: Slot, checkpoint: Checkpoint) -> dict[str, Any]:
    shown = ("epoch", "position", "wanted", "lag", "dead_letters", "gaps")
    row = {"partition": slot.partition} | {name: getattr(checkpoint, name) for name in shown}
    return row | {"error": _joined(checkpoint.error, checkpoint.stray_text)}


def _joined(*texts: str) -> str:
    return "; ".join(filter(None, texts))


def _cell(value: object) -> str:
    return "unknown" if value is None else str(value) or "-"
