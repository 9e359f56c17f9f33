"""The command line, beside servers that run in the test's own loop."""

from __future__ import annotations

import asyncio
import shlex

from click.testing import CliRunner

from parti_cli.main import root


async def parti_command(line: str, *, fails: bool = False) -> str:
    """What it prints; or, if it is to fail, its complaint."""
    result = await asyncio.to_thread(CliRunner().invoke, root, shlex.split(line))
    assert bool(result.exit_code) == fails, (result.output, result.exception)
    return f"{result.output}{result.exception}" if fails else result.stdout
