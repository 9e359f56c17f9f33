"""The log lines of gRPC's core appear only if GRPC_VERBOSITY is set."""

import os
import subprocess
import sys

import pytest

PROGRAM = """
import os
from parti_cli.quiet_grpc import grpc
grpc.insecure_channel("127.0.0.1:1").close()
print(os.environ.get("GRPC_VERBOSITY"))
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize("asked", [None, "INFO"])
def test_the_lines_of_the_core_are_shown_only_on_request(asked: str | None) -> None:
    variables = {**os.environ, "GRPC_TRACE": "api", "GRPC_VERBOSITY": asked}
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        env={name: value for name, value in variables.items() if value is not None},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert ("grpc_channel_create" in done.stderr) == bool(asked)
    assert done.stdout == f"{asked}\n"
