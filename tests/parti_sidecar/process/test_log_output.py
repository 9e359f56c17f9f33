"""A log whose reader hangs or is gone."""

import fcntl
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from parti_sidecar.process.log_output import UNWRITTEN_BYTES_MAX
from tests.parti_sidecar.sidecar_process import COMMAND, sidecar

pytestmark = [pytest.mark.process, pytest.mark.timeout(60)]

LINES = UNWRITTEN_BYTES_MAX // 5_000
LOGS_TOO_MUCH = f"""
import logging, sys
from parti_common.logs import LogFormat, LogLevel, event, set_up_logs
from parti_sidecar.process.log_output import log_output

set_up_logs(LogFormat.JSON, LogLevel.INFO, context=dict(), handler=log_output())
for number in range({LINES}):
    event(logging.getLogger(), "x" * 10_000, number=number)
print("logged", flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize("reader", ["hangs", "leaves"])
def test_a_sidecar_whose_log_is_not_read_serves_and_ends(tmp_path: Path, reader: str) -> None:
    path = tmp_path / "pipe"
    os.mkfifo(path)
    command = ("sh", "-c", 'exec "$@" 2>"$0"', str(path), *COMMAND)
    with path.open("r+b", buffering=0) as pipe:
        pipe.write(bytes(fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)))
        with sidecar(tmp_path / "m", "--bootstrap", command=command) as running:
            running.until(lambda: running.get("/readyz")[0] == 200)
            if reader == "leaves":
                pipe.close()
            running.process.terminate()
            assert running.exit_code() == 0


def test_a_late_reader_gets_whole_lines_in_order_and_the_number_of_the_dropped() -> None:
    pipe = subprocess.PIPE
    command = [sys.executable, "-c", LOGS_TOO_MUCH]
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert process.stdout.readline() == b"logged\n"
        kept = 0
        while "number" in (line := json.loads(process.stderr.readline())):
            assert line["number"] == kept
            kept += 1
            assert kept < LINES, "nothing was dropped"
        assert line["lines"] == LINES - kept
