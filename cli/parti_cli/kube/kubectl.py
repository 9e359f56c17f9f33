"""What this program asks of `kubectl`: one JSON answer, some text, or a forwarded port.

`kubectl` itself finds the cluster, the credentials and the way to the pods, as the person who runs
it has set up; so the plugin needs no Kubernetes library and has no rights of its own.
"""

from __future__ import annotations

import base64
import contextlib
import json
import queue
import re
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from parti_cli import output
from parti_cli.errors import CannotConnectError, CliError, UsageError

__all__ = ["CALL_TIMEOUT_S", "PARTI_CLUSTERS", "Kubectl"]

# With its group: another CRD may have the same short name.
PARTI_CLUSTERS = "particlusters.parti.dev"
CALL_TIMEOUT_S = 30.0
_FORWARD_TIMEOUT_S = 15.0
_END_TIMEOUT_S = 5.0
_APP_PORT = 5100
_ADMIN_PORT = 5102
_TLS_VOLUME = "parti-tls"
_TLS_FILES = ("tls.crt", "tls.key", "ca.crt")
_FORWARDING = re.compile(r"Forwarding from 127\.0\.0\.1:(\d+)")


@dataclass(frozen=True, slots=True)
class Kubectl:
    """`kubectl` with the options that say which cluster and which namespace."""

    namespace: str = ""
    context: str = ""
    kubeconfig: str = ""

    def get(self, *arguments: str) -> Any:
        """The JSON document of `kubectl get ARGUMENTS`."""
        return json.loads(self.text("get", *arguments, "-o", "json"))

    def text(self, *arguments: str) -> str:
        """What a call prints. Raises CliError with the words of kubectl."""
        try:
            done = subprocess.run(
                self._command(arguments),
                capture_output=True,
                encoding="utf-8",
                errors="backslashreplace",  # logs hold whatever applications print
                timeout=CALL_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise CannotConnectError(
                f"kubectl did not answer within {CALL_TIMEOUT_S:g} s",
                hint="Does `kubectl get nodes` work?",
            ) from error
        if done.returncode:
            raise CliError(done.stderr.strip() or f"kubectl ended with {done.returncode}")
        return done.stdout

    def pods_of(self, cluster: str) -> list[Any]:
        """The pods of a PartiCluster, those that are ready first."""
        selector = self.get(PARTI_CLUSTERS, cluster).get("status", {}).get("selector", "")
        if not selector:
            raise CliError(
                f"particluster/{cluster} has no pods yet: its operator has not looked at it",
                hint="Is the operator running? `kubectl describe particluster` tells.",
            )
        pods = self.get("pods", "-l", selector)["items"]
        return sorted(pods, key=lambda pod: (not _is_ready(pod), pod["metadata"]["name"]))

    @contextlib.contextmanager
    def admin_access(self, cluster: str) -> Iterator[tuple[str, str]]:
        """The admin API of one of its pods, reachable here while the context lasts, and a folder
        with the certificate to show there; that is empty if there is none.
        """
        with (
            self._reached(cluster, _ADMIN_PORT) as (address, pod),
            tempfile.TemporaryDirectory(prefix="parti-") as folder,
        ):
            files = self._certificate(cluster, _mounted_secret(pod))
            for name, content in files.items():
                (Path(folder) / name).write_bytes(content)
            yield address, folder if files else ""

    @contextlib.contextmanager
    def app_address(self, cluster: str) -> Iterator[str]:
        """The same for the app API, which asks for no certificate."""
        with self._reached(cluster, _APP_PORT) as (address, _):
            yield address

    @contextlib.contextmanager
    def _reached(self, cluster: str, port: int) -> Iterator[tuple[str, Any]]:
        pods = self.pods_of(cluster)
        failure = CliError(f"particluster/{cluster} has no pods")
        for pod in pods:
            with contextlib.ExitStack() as stack:
                try:
                    address = stack.enter_context(self._forwarded(pod["metadata"]["name"], port))
                except CannotConnectError as error:
                    failure = error
                    continue
                yield address, pod
                return
        raise failure

    def _certificate(self, cluster: str, mounted: str) -> dict[str, bytes]:
        """The files for people, if they fit the pod. The members' key is never fetched.

        The operator's Secrets are there before pods encrypt by them, and stay afterwards. Who may
        not read a Secret goes on without: perhaps the members want to see none.
        """
        if not mounted:
            return {}
        name = f"{cluster}-admin"
        try:
            found = self.text("get", "secret", name, "--ignore-not-found", "-o", "json")
        except CliError as error:
            output.note(f"goes on without a certificate: {error.message}")
            return {}
        secret = json.loads(found.strip() or "{}")
        data = secret.get("data", {})
        has_own_ca = mounted not in (f"{cluster}-tls", f"{cluster}-parti-tls")
        if (has_own_ca and _is_of_operator(secret)) or any(file not in data for file in _TLS_FILES):
            return {}
        return {file: base64.b64decode(data[file]) for file in _TLS_FILES}

    @contextlib.contextmanager
    def _forwarded(self, pod: str, port: int) -> Iterator[str]:
        arguments = ("port-forward", "--address", "127.0.0.1", f"pod/{pod}", f":{port}")
        process = subprocess.Popen(
            self._command(arguments),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        reader = threading.Thread(target=_read, args=(process, lines))
        reader.start()
        try:
            yield f"127.0.0.1:{_forwarded_port(lines, pod)}"
        finally:
            process.terminate()
            try:
                process.wait(_END_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
            reader.join()

    def _command(self, arguments: Sequence[str]) -> list[str]:
        program = shutil.which("kubectl")
        if program is None:
            raise UsageError("kubectl is not on the PATH", hint="Install kubectl first.")
        options = {
            "--namespace": self.namespace,
            "--context": self.context,
            "--kubeconfig": self.kubeconfig,
        }
        chosen = [f"{option}={value}" for option, value in options.items() if value]
        return [program, *chosen, *arguments]


def _mounted_secret(pod: Any) -> str:
    """The Secret with the certificate of its sidecar; empty if it speaks without TLS."""
    volumes = (one for one in pod.get("spec", {}).get("volumes", []) if one["name"] == _TLS_VOLUME)
    sources = (each for one in volumes for each in one.get("projected", {}).get("sources", []))
    return next((each["secret"]["name"] for each in sources if "secret" in each), "")


def _is_of_operator(secret: Any) -> bool:
    labels = secret.get("metadata", {}).get("labels", {})
    return bool(labels.get("app.kubernetes.io/managed-by") == "parti-operator")


def _is_ready(pod: Any) -> bool:
    conditions = pod.get("status", {}).get("conditions", [])
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def _forwarded_port(lines: queue.SimpleQueue[str | None], pod: str) -> int:
    said = ""
    with contextlib.suppress(queue.Empty):
        while (line := lines.get(timeout=_FORWARD_TIMEOUT_S)) is not None:
            found = _FORWARDING.search(line)
            if found:
                return int(found[1])
            said = line.strip() or said
    raise CannotConnectError(
        f"cannot reach pod/{pod}: {said or 'kubectl port-forward says nothing'}",
        hint="Is the pod running? May you port-forward to it?",
    )


def _read(process: subprocess.Popen[str], lines: queue.SimpleQueue[str | None]) -> None:
    """Read all that kubectl prints, also what nobody waits for: it must never block."""
    assert process.stdout is not None, "a pipe was asked for"
    with process.stdout:
        for line in process.stdout:
            lines.put(line)
    lines.put(None)
