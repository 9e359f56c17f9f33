"""Runs a web application of the manual or of an example, for a browser or an HTTP client."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

ONLY_LOOPBACK = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"  # for Chromium


def running_uvicorn(arguments: str, folder: Path, sidecar: str) -> AbstractContextManager[str]:
    """Start uvicorn on a free port, and yield its URL."""
    return _running(f"uvicorn {arguments}", "--fd=", folder, sidecar)


def running_gunicorn(arguments: str, folder: Path, sidecar: str) -> AbstractContextManager[str]:
    """Start gunicorn on a free port, and yield its URL."""
    return _running(f"gunicorn {arguments} --no-control-socket", "--bind=fd://", folder, sidecar)


@contextmanager
def _running(command: str, socket_flag: str, folder: Path, sidecar: str) -> Iterator[str]:
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        subprocess.Popen(
            [sys.executable, "-m", *command.split(), f"{socket_flag}{listener.fileno()}"],
            cwd=folder,
            env={"PARTI_ADDRESS": sidecar},
            pass_fds=[listener.fileno()],
            start_new_session=True,
        ) as server,
    ):
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            os.killpg(server.pid, signal.SIGKILL)  # gunicorn's workers are in its process group
