"""`parti split`: multiply the partitions of a running cluster."""

import sys
import time

import click

from parti_cli import output
from parti_cli.commands.change import sleep_until, wait_options
from parti_cli.connection import AdminConnection
from parti_cli.errors import CliError, UsageError
from parti_cli.params.numbers import Whole
from parti_cli.params.options import Settings, admin_options
from parti_cli.progress import countdown
from parti_proto import admin_pb2

__all__ = ["split"]


@click.command()
@click.argument("partitions", type=Whole(1, 65_536))
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option("--dry-run", is_flag=True, help="Only check whether the split could begin.")
@click.option("--force", is_flag=True, help="Split even if workers do not follow splits.")
@wait_options
@admin_options
def split(
    settings: Settings,
    partitions: int,
    *,
    yes: bool,
    dry_run: bool,
    force: bool,
    no_wait: bool,
    wait_timeout_s: float,
) -> None:
    """Grow the cluster to PARTITIONS, a multiple of the current count, and wait for the split.

    Each partition pauses once, as for a move, and messages keep their order. Most keys get another
    partition, so an application that keeps state or fences by partition has to be prepared. A
    split cannot be undone. On Kubernetes, change `spec.partitions` instead.
    JSON: {partitions_before, partitions, state}; state is possible, begun or done.
    """
    request = admin_pb2.SplitRequest(partitions=partitions, force=force, dry_run=True)
    state = "possible"
    with settings.admin() as admin:
        before = admin.call(admin.stub.Split, request).partitions_before
        if not dry_run:
            if before != partitions and not yes:
                _confirm(before, partitions)
            request.dry_run = False
            admin.call(admin.stub.Split, request)
            state = "begun" if no_wait else "done"
        if state == "done":
            _wait_until_split(admin, partitions, wait_timeout_s)
    if settings.as_json:
        output.document({"partitions_before": before, "partitions": partitions, "state": state})
    elif before == partitions:
        output.echo(f"the cluster has {partitions} partitions")
    else:
        output.echo(f"split from {before} to {partitions} partitions: {state}")


def _confirm(before: int, after: int) -> None:
    warning = (
        f"Splitting {before} partitions into {after} cannot be undone. The application has to find "
        "the state of each key under its new partition, and to raise the fences of ancestors."
    )
    if not sys.stdin.isatty():
        raise UsageError("a split has to be confirmed with --yes", hint=warning)
    if not click.confirm(f"{warning} Continue?", err=True):
        raise CliError("nothing was split")


def _wait_until_split(admin: AdminConnection, partitions: int, timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    with countdown() as show:
        while True:
            status = admin.call(admin.stub.GetStatus, admin_pb2.GetStatusRequest())
            # The queried member may not have applied this split yet, or may be in the next one.
            begun = status.partitions >= partitions
            left = status.partitions_unsplit if begun else status.partitions
            if not left or status.partitions > partitions:
                return
            state = f"{left} partitions are still to be divided"
            show(state, left)
            sleep_until(deadline, state)
