"""`parti check-worker`: check that a worker in any language follows the protocol."""

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import Sequence

import click

from parti_cli import output
from parti_cli.check_worker import report
from parti_cli.check_worker.checks.table import CHECKS, Check, with_prerequisites
from parti_cli.check_worker.runner import Outcome, run_checks
from parti_cli.check_worker.sidecar import Options
from parti_cli.errors import ExitCode, UsageError
from parti_cli.lock.shebang import explain_script
from parti_cli.params.numbers import Seconds, Whole
from parti_cli.params.options import as_bytes, output_option

__all__ = ["check_worker"]

_NAMES = [check.name for check in CHECKS]


@click.command("check-worker", context_settings={"allow_interspersed_args": False})
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--message",
    default="",
    help="A payload that the worker handles successfully, however often.  [default: empty]",
)
@click.option(
    "--slow-message",
    help="Such a payload whose handler always takes at least 0.5 s, and best not much longer.",
)
@click.option(
    "--stream-message",
    help="A payload whose streamed reply has well over 64 KiB, in several chunks.",
)
@click.option("--key-prefix", default="", help="Keys are numbers; put this text before them.")
@click.option(
    "--serial",
    is_flag=True,
    help="The worker starts a partition's next message only when the previous one has ended.",
)
@click.option(
    "--counts",
    is_flag=True,
    help="The reply to --message is a key's counter, in a database that two processes can share.",
)
@click.option(
    "--only",
    multiple=True,
    type=click.Choice(_NAMES),
    metavar="CHECK",
    help="Run only this check and those that it needs. May be repeated.",
)
@click.option(
    "--first-epoch",
    type=Whole(1, 2**62),
    default=1,
    show_default=True,
    metavar="NUMBER",
    help="Begin above the fences that an earlier run has left in the worker's database.",
)
@click.option(
    "--port",
    type=Whole(0, 65_535),
    default=0,
    metavar="PORT",
    help="Listen on this port, for a worker that ignores PARTI_ADDRESS.  [default: any]",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(min=0, min_open=True),
    default=30.0,
    show_default=True,
    metavar="SECONDS",
    help="Longest wait for each reply of the worker. Its start may take 60 s in any case.",
)
@output_option
def check_worker(  # noqa: PLR0913 - one argument for each option
    *,
    command: tuple[str, ...],
    message: str,
    slow_message: str | None,
    stream_message: str | None,
    key_prefix: str,
    serial: bool,
    counts: bool,
    only: tuple[str, ...],
    first_epoch: int,
    port: int,
    timeout_s: float,
    output: str,
) -> None:
    """Check that a worker follows the protocol: `parti check-worker -- ./worker`.

    It plays the sidecar, so it needs no cluster. It starts COMMAND several times, with its address
    in PARTI_ADDRESS, and kills all of its processes at the end. The worker really handles the
    messages and raises its fences, so give it a database that you can throw away.

    It sees only the worker's stream. It cannot see a missing fence, background work, the order in
    which handlers run, or a handler whose result is never written. It does not check shedding under
    overload, or leases on another clock. It serves neither the key-value store nor sending, so it
    cannot check a worker that needs them, as for entities, items or feeds.

    Exit codes: 0 no check failed, 1 a check failed, 2 the worker cannot be checked with these
    options, 3 it never connected. JSON: {passed, failed, skipped, checks}, and for each check
    {name, status, rule, section, note}; a failed one also has {problem, harm, frames, output}.
    """
    if shutil.which(command[0]) is None:
        exists = shutil.which(command[0], os.F_OK)
        why = "it is not executable (chmod +x)" if exists else "there is no such program"
        raise UsageError(f"cannot run {command[0]}: {why}")
    explain_script(command[0])
    options = Options(
        command=command,
        message=as_bytes(message),
        slow_message=None if slow_message is None else as_bytes(slow_message),
        stream_message=None if stream_message is None else as_bytes(stream_message),
        key_prefix=as_bytes(key_prefix),
        is_serial=serial,
        counts=counts,
        first_epoch=first_epoch,
        port=port,
        timeout_s=timeout_s,
    )
    _check(with_prerequisites(only or _NAMES), options, as_json=output == "json")


def _check(checks: Sequence[Check], options: Options, *, as_json: bool) -> None:
    try:
        outcomes = asyncio.run(_run(checks, options, as_json=as_json))
    except asyncio.CancelledError as ended:
        sys.exit(128 + ended.args[0])
    if as_json:
        output.document(report.document(outcomes))
    else:
        for outcome in outcomes:
            for line in report.failure_lines(outcome):
                output.echo(line, multiline=True)
        output.echo()
        output.echo(report.summary(outcomes))
    if any(outcome.failure for outcome in outcomes):
        sys.exit(ExitCode.FAILED)


async def _run(checks: Sequence[Check], options: Options, *, as_json: bool) -> list[Outcome]:
    task = asyncio.current_task()
    assert task is not None
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:
            asyncio.get_running_loop().add_signal_handler(number, task.cancel, number)

    def finished(outcome: Outcome) -> None:
        if not as_json:
            output.echo(report.status_line(outcome))

    return await run_checks(checks, options, finished, output.note)
