"""Commands that use the app API of a sidecar, as an application does."""

import base64
import sys
from collections.abc import Iterable
from typing import Any

import click

from parti_cli import output
from parti_cli.commands.show import partition_json, phase_name
from parti_cli.errors import CliError, UsageError
from parti_cli.params.members import named
from parti_cli.params.options import PARTITION, Settings, app_options, as_bytes
from parti_proto import app_pb2

__all__ = ["locate", "send", "watch"]

_STDIN = "-"


@click.command()
@click.option("--key", help="Route by the hash of this text.")
@click.option("--partition", type=PARTITION, help="Route to this partition.")
@click.option("--idempotent", is_flag=True, help="Resend a message if its outcome is unknown.")
@click.option("--stream", is_flag=True, help="Print each chunk of the reply as it arrives.")
@click.argument("messages", nargs=-1, required=True, metavar="MESSAGE...")
@app_options
def send(
    settings: Settings,
    key: str | None,
    partition: int | None,
    messages: tuple[str, ...],
    *,
    idempotent: bool,
    stream: bool,
) -> None:
    """Send messages, one after the other, and print the replies.

    MESSAGE `-` sends standard input as one message. Stops at the first that fails.
    JSON, one line each: {partition, epoch, payload} with the payload as text, or payload_base64
    instead if it is not UTF-8; with --stream, only the payload of each chunk.
    """
    target = _target(key, partition)
    with settings.app(single_threaded=stream) as app:
        for position, message in enumerate(messages):
            payload = sys.stdin.buffer.read() if message == _STDIN else as_bytes(message)
            request = app_pb2.SendRequest(payload=payload, idempotent=idempotent, **target)
            try:
                if stream:
                    _print_chunks(settings, app.call_streamed(app.stub.Stream, request))
                else:
                    _print_reply(settings, app.call(app.stub.Send, request))
            except CliError as error:
                if position:
                    output.note(f"{position} of {len(messages)} messages were sent before")
                raise error from None


def _payload_field(payload: bytes) -> dict[str, str]:
    try:
        return {"payload": payload.decode()}
    except UnicodeDecodeError:
        return {"payload_base64": base64.b64encode(payload).decode()}


def _print_chunks(settings: Settings, chunks: Iterable[app_pb2.Chunk]) -> None:
    fields = (_payload_field(chunk.payload) for chunk in chunks)
    if settings.as_json:
        for field in fields:
            output.line(field)
    else:
        output.payloads(text for field in fields for text in field.values())


def _print_reply(settings: Settings, reply: app_pb2.SendReply) -> None:
    text = _payload_field(reply.payload)
    if settings.as_json:
        output.line({"partition": reply.partition, "epoch": reply.epoch, **text})
    else:
        (shown,) = text.values()
        output.payloads([f"partition {reply.partition}, epoch {reply.epoch}: {shown}"])


@click.command()
@click.option("--key", help="Locate the partition of this key.")
@click.option("--partition", type=PARTITION)
@app_options
def locate(settings: Settings, key: str | None, partition: int | None) -> None:
    """Show the owner of a key or partition, according to this sidecar.

    JSON: {partition, owner, owner_name, epoch, phase, target, table_index}.
    """
    with settings.app() as app:
        request = app_pb2.LocateRequest(**_target(key, partition))
        reply: app_pb2.LocateReply = app.call(app.stub.Locate, request)
    state = reply.partition
    if settings.as_json:
        names = {state.owner: reply.owner_name}
        output.document(partition_json(state, names) | {"table_index": reply.table_index})
    else:
        owner = reply.owner_name or named(state.owner, {})
        output.echo(
            f"partition {state.partition}: {owner} (epoch {state.epoch}, {phase_name(state.phase)})"
        )


@click.command()
@app_options
def watch(settings: Settings) -> None:
    """Print every change of ownership until Ctrl-C; first the number of partitions of each owner.

    JSON, one line per event: {table_index, whole, partitions, changed: [{partition, owner,
    owner_name, epoch, phase, target}]}; the first event is whole, then only what changed.
    """
    with settings.app() as app:
        for event in app.stream(app.stub.WatchTable, app_pb2.WatchTableRequest()):
            _print_event(settings, event)
    raise CliError("the sidecar ended the watch", hint="Is it stopping? Watch another one.")


def _print_event(settings: Settings, event: app_pb2.TableEvent) -> None:
    names = event.member_names
    if settings.as_json:
        output.line(
            {
                "table_index": event.table_index,
                "whole": event.whole,
                "partitions": event.partitions,
                "changed": [partition_json(item, names) for item in event.changed],
            }
        )
    elif event.whole:
        _print_owners(event)
    else:
        for item in event.changed:
            output.echo(f"index {event.table_index}: {_change_text(item, event)}")
    sys.stdout.flush()


def _print_owners(event: app_pb2.TableEvent) -> None:
    counts: dict[str, int] = {}
    for item in event.changed:
        owner = named(item.owner, event.member_names) if item.owner else "without an owner"
        counts[owner] = counts.get(owner, 0) + 1
    owners = ", ".join(f"{owner} {count}" for owner, count in sorted(counts.items()))
    output.echo(f"index {event.table_index}: {event.partitions} partitions: {owners}")


def _change_text(item: app_pb2.PartitionState, event: app_pb2.TableEvent) -> str:
    owner = named(item.owner, event.member_names)
    if item.phase == app_pb2.PHASE_OWNED and item.target:
        target = named(item.target, event.member_names)
        return f"partition {item.partition} will move from {owner} to {target}"
    if item.phase == app_pb2.PHASE_OWNED:
        return f"partition {item.partition} is owned by {owner} (epoch {item.epoch})"
    if item.phase == app_pb2.PHASE_REVOKING:
        target = f" to {named(item.target, event.member_names)}" if item.target else ""
        return f"partition {item.partition} leaves {owner}{target}"
    return f"partition {item.partition} has no owner"


def _target(key: str | None, partition: int | None) -> dict[str, Any]:
    if (key is None) == (partition is None):
        raise UsageError("give either --key or --partition")
    if key is not None:
        return {"key": as_bytes(key)}
    return {"partition": partition}
