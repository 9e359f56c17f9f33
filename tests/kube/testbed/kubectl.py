"""A kubectl wrapper for tests: one cluster and namespace, deadlines, and informative errors."""

import json
import os
import re
import select
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tests.kube.testbed.commands import TestbedError, run

CALL_DEADLINE_S = 60.0
FORWARD_DEADLINE_S = 15.0
_LISTENS = re.compile(rb"127\.0\.0\.1:(\d+) ->")


@dataclass(frozen=True, slots=True)
class Kubectl:
    """Calls of kubectl against one cluster."""

    program: str
    kubeconfig: Path
    namespace: str = ""

    def within(self, namespace: str) -> Kubectl:
        """Return a wrapper for another namespace of the same cluster."""
        return replace(self, namespace=namespace)

    def command(self, *arguments: str) -> list[str]:
        """Return the full command line for these arguments."""
        where = ["--kubeconfig", str(self.kubeconfig)]
        where += ["--namespace", self.namespace] if self.namespace else []
        return [self.program, *where, *arguments]

    def __call__(
        self,
        *arguments: str,
        given: str | None = None,
        deadline_s: float = CALL_DEADLINE_S,
    ) -> str:
        """Run kubectl and return its stdout. Raises TestbedError with its output if it fails."""
        return run(self.command(*arguments), given=given, deadline_s=deadline_s)

    def refused(self, *arguments: str, given: str | None = None) -> str:
        """Run a command that must fail, and return its error message."""
        try:
            output = self(*arguments, given=given)
        except TestbedError as error:
            return str(error)
        raise TestbedError(f"`kubectl {' '.join(arguments)}` was not refused:\n{output}")

    def json(self, *arguments: str) -> dict[str, Any]:
        """Run `kubectl get` and return the parsed JSON."""
        document: dict[str, Any] = json.loads(self("get", *arguments, "--output=json"))
        return document

    def items(self, *arguments: str) -> list[dict[str, Any]]:
        """Run `kubectl get` and return the listed objects."""
        found: list[dict[str, Any]] = self.json(*arguments)["items"]
        return found

    def apply(self, *documents: Mapping[str, Any]) -> str:
        """Apply objects."""
        listing = {"apiVersion": "v1", "kind": "List", "items": list(documents)}
        return self("apply", "--filename=-", given=json.dumps(listing))

    def exec(
        self, pod: str, *command: str, container: str = "", deadline_s: float = CALL_DEADLINE_S
    ) -> str:
        """Run a program in a pod's container."""
        where = [f"--container={container}"] if container else []
        return self("exec", pod, *where, "--", *command, deadline_s=deadline_s)

    @contextmanager
    def port_forward(self, target: str, port: int) -> Iterator[int]:
        """Forward a pod's or Service's port for the block, and yield the local port."""
        command = self.command("port-forward", target, f":{port}")
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        try:
            yield _forwarded_port(process, command)
        finally:
            process.kill()
            process.communicate()


def _forwarded_port(process: subprocess.Popen[bytes], command: Sequence[str]) -> int:
    assert process.stdout is not None
    end = time.monotonic() + FORWARD_DEADLINE_S
    output = b""
    while (left_s := end - time.monotonic()) > 0:
        if not select.select([process.stdout], [], [], left_s)[0]:
            break
        chunk = os.read(process.stdout.fileno(), 4096)
        if not chunk:
            break
        output += chunk
        if found := _LISTENS.search(output):
            return int(found[1])
    raise TestbedError(f"`{' '.join(command)}` does not listen:\n{output.decode()}")
