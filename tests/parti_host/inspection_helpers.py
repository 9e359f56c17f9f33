"""Run the commands that inspect entities, and read their rows."""

import asyncio
import json

import pytest
from click.testing import CliRunner, Result

from parti_cli.main import root
from tests.parti.entities.kinds import Log

either_language = pytest.mark.parametrize("kinds", [(), (Log,)], ids=["host", "python"])


async def run(box, *arguments: str) -> Result:
    command = ["entities", arguments[0], "--timeout", "60", *arguments[1:]]
    environment = {"PARTI_ADDRESS": box.sidecar.address}
    return await asyncio.to_thread(CliRunner().invoke, root, command, env=environment)


async def rows(box, *arguments: str) -> list:
    result = await run(box, *arguments, "-o", "json")
    assert result.exit_code == 0, result.output
    return [*map(json.loads, result.stdout.splitlines())]
