"""Network namespaces that have only loopback, for programs that could otherwise dial out.

Nothing can be installed inside, so get each `program(...)` before entering.
"""

import os
import socket
import subprocess
import sys

import pytest

from tests.programs import REQUIRED, program
from tests.support.optional import cannot

RERUN_S = 900


def only_loopback() -> list[str]:
    """Return the prefix that runs a command in a new namespace. Skips the test if none can be made.

    A user stays that user inside, because PostgreSQL refuses to run as root.
    """
    unshare = ["unshare", "--net", *(["--map-current-user", "--keep-caps"] if os.geteuid() else [])]
    prefix = [*unshare, "sh", "-c", '"$0" link set lo up && exec "$@"', str(program("ip"))]
    probe = subprocess.run(
        [*prefix, "true"], capture_output=True, text=True, timeout=60, check=False
    )
    if probe.returncode:
        cannot(f"no network namespace can be made: {probe.stderr.strip()}", demanded_by=REQUIRED)
    return prefix


def has_only_loopback() -> bool:
    """Return whether loopback is the only network interface of this process."""
    return [name for _, name in socket.if_nameindex()] == ["lo"]


def reran_with_only_loopback(request: pytest.FixtureRequest, *programs: str) -> bool:
    """Run the calling test again in a new namespace, assert that it passes, and return True.

    Inside the namespace, return False. So a test begins with `if reran_with_only_loopback(...):
    return`, and then starts its servers. `programs` are installed first.
    """
    for name in programs:
        program(name)
    if has_only_loopback():
        return False
    marks = ["-m", "long"] if request.node.get_closest_marker("long") else []
    again = [sys.executable, "-m", "pytest", "-q", *marks, request.node.nodeid]
    dropped = ("PYTEST_ADDOPTS", "PYTEST_XDIST", "PARTI_TIMES_FILE")
    environment = {k: v for k, v in os.environ.items() if not k.startswith(dropped)}
    done = subprocess.run(
        [*only_loopback(), *again],
        cwd=request.config.rootpath,
        env=environment | {REQUIRED: "1"},  # a skipped test would count as passed
        timeout=RERUN_S,
        check=False,
    )
    assert done.returncode == 0, "the test's failure is in the captured output"
    return True
