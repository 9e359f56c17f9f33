"""Calls keep their timeouts under the real freezegun and time-machine."""

import os
import subprocess
import sys

import pytest

from tests.programs import program

pytestmark = pytest.mark.external

# freezegun's `ignore` looks at the innermost frames, so a call in its own task differs from one
# that is awaited directly.
PROGRAM = """
import asyncio, itertools, freezegun, time_machine, parti
from parti.testing import FakeSidecar

SETTINGS = {
    "time-machine": time_machine.travel,
    "real_asyncio": lambda date: freezegun.freeze_time(date, real_asyncio=True),
    "tick": lambda date: freezegun.freeze_time(date, tick=True),
    "ignore asyncio": lambda date: freezegun.freeze_time(date, tick=True, ignore=["asyncio"]),
    "ignore grpc": lambda date: freezegun.freeze_time(date, tick=True, ignore=["grpc"]),
}
STARTS = {"directly": lambda call: call, "as a task": asyncio.ensure_future}

async def main():
    async with FakeSidecar() as fake, parti.Client(fake.address) as client:
        for case in itertools.product(SETTINGS, ["2001-01-01", "2080-01-01"], STARTS):
            setting, date, start = case
            with SETTINGS[setting](date):
                try:
                    await STARTS[start](client.locate(key="a", timeout=30))
                except parti.PartiError as error:
                    print(case, error)
                else:
                    print("answered")

asyncio.run(main())
"""


def test_a_call_is_answered_at_any_date_and_depth():
    path = os.pathsep.join([str(program("date-libraries")), *filter(None, sys.path)])
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=110,
        check=False,
    )
    assert done.stdout.splitlines() == ["answered"] * 20, done.stderr
