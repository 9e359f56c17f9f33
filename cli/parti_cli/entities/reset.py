"""`parti entities reset`: confirms, empties the database, and reports what it held."""

import asyncio
import sys
from typing import TYPE_CHECKING

import click

from parti_cli import output
from parti_cli.errors import CliError, UsageError
from parti_common.text.passwords import without_passwords

if TYPE_CHECKING:
    from parti.entities._reset.contents import Contents

__all__ = ["reset_database"]

_STOP = (
    "Nothing was deleted. First stop all workers and entity hosts: for a local cluster, with "
    "`parti dev down`, or with `parti dev kill` for each member to keep the cluster."
)


def reset_database(url: str, *, confirmed: bool) -> None:
    """Empty the database, or raise CliError."""
    from parti.entities._reset.command import reset  # noqa: PLC0415 - slow to import
    from parti.entities._reset.contents import InUseError  # noqa: PLC0415

    try:
        if not confirmed:
            _confirm(asyncio.run(reset(url, output.note, dry_run=True)))
        contents = asyncio.run(reset(url, output.note))
    except CliError, click.Abort:
        raise
    except InUseError as error:
        raise CliError(str(error), hint=_STOP) from None
    except Exception as error:  # noqa: BLE001 - each driver has its own errors
        raise CliError(without_passwords(str(error) or type(error).__name__)) from None
    output.echo(f"emptied {_described(contents)}")


def _confirm(contents: Contents) -> None:
    warning = f"This empties {_described(contents)}, and cannot be undone."
    if not sys.stdin.isatty():
        raise UsageError("a reset has to be confirmed with --yes", hint=warning)
    if not click.confirm(f"{warning} Continue?", err=True):
        raise CliError("nothing was deleted")


def _described(contents: Contents) -> str:
    return (
        f"{contents.place} (entities: {contents.entities:,}, reminders and tells: {contents.due:,})"
    )
