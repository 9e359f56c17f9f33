"""Poll the apiserver cheaply, through one `kubectl proxy` per session.

A kubectl call costs 0.1 s of CPU, too much for polling beside the measured load. The proxy supports
every authentication method of a kubeconfig, and listens on a private Unix socket.
"""

import contextlib
import http.client
import json
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.kube.testbed.commands import TestbedError, wait_for
from tests.kube.testbed.kubectl import Kubectl

START_DEADLINE_S = 15.0
CALL_DEADLINE_S = 10.0
_NOT_FOUND = 404

Document = dict[str, Any]


class _Connection(http.client.HTTPConnection):
    """An HTTP connection over a Unix socket."""

    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=CALL_DEADLINE_S)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(CALL_DEADLINE_S)
        self.sock.connect(str(self._path))


class Reader:
    """Reads objects from the apiserver. Raises `TestbedError` if it does not answer."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def find(self, path: str) -> Document | None:
        """Return the object or list at `path`, or None if it does not exist."""
        try:
            with contextlib.closing(_Connection(self._path)) as connection:
                connection.request("GET", path)
                answer = connection.getresponse()
                text = answer.read()
        except (OSError, http.client.HTTPException) as error:
            raise TestbedError(f"GET {path}: {error!r}") from None
        if answer.status == _NOT_FOUND:
            return None
        if answer.status != http.client.OK:
            raise TestbedError(f"GET {path}: {answer.status} {text.decode(errors='replace')}")
        document: Document = json.loads(text)
        return document

    def get(self, path: str) -> Document:
        """Return the object at `path`, which must exist."""
        found = self.find(path)
        if found is None:
            raise TestbedError(f"there is no {path}")
        return found

    def items(self, path: str, selector: str = "") -> list[Document]:
        """Return the items of the list at `path`."""
        query = f"?labelSelector={selector}" if selector else ""
        found: list[Document] = self.get(path + query)["items"]
        return found


@contextmanager
def reader(kubectl: Kubectl) -> Iterator[Reader]:
    """Run `kubectl proxy` for the block and yield a reader that uses it."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "api"
        command = kubectl.command("proxy", f"--unix-socket={path}")
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        try:
            wait_for(path.exists, START_DEADLINE_S, "kubectl proxy")
            yield Reader(path)
        finally:
            process.kill()
            process.wait()
