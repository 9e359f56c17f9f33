"""Run the CLI in a thread, so that servers on the test's event loop keep running."""

from __future__ import annotations

import asyncio
import shlex

from click.testing import CliRunner

from parti_cli.main import root


async def parti_command(line: str, *, fails: bool = False) -> str:
    """Run a `parti` command and return its output, or its error message if it is expected to
    fail.
    """
    result = await asyncio.to_thread(CliRunner().invoke, root, shlex.split(line))
    assert bool(result.exit_code) == fails, (result.output, result.exception)
    return f"{result.output}{result.exception}" if fails else result.stdout
