"""Run the CLI and other programs, while servers on the test's event loop keep running."""

import asyncio
import contextlib
import os
import shlex
import sys

from click.testing import CliRunner

from parti_cli.main import root


async def parti_command(line: str, *, fails: bool = False) -> str:
    """Run a `parti` command and return its output, or its error message if it is expected to
    fail.
    """
    result = await asyncio.to_thread(CliRunner().invoke, root, shlex.split(line))
    assert bool(result.exit_code) == fails, (result.output, result.exception)
    return f"{result.output}{result.exception}" if fails else result.stdout


@contextlib.asynccontextmanager
async def python(sidecar, nats, *arguments):
    """Run a Python program that finds the sidecar and the NATS server in its environment."""
    environment = {**os.environ, "PARTI_ADDRESS": sidecar.address, "NATS_URL": nats.address}
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-u", *arguments, env=environment, stdout=asyncio.subprocess.PIPE
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.communicate()
