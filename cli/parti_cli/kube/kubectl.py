"""Run `kubectl` to get JSON, text or a forwarded port.

`kubectl` uses the user's own kubeconfig and credentials, so the plugin needs no Kubernetes library
and no permissions of its own.
"""

import base64
import contextlib
import json
import re
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, wait
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO, Any

from parti_cli import output
from parti_cli.errors import CannotConnectError, CliError, UsageError
from parti_cli.kube.preferences import without_defaults
from parti_cli.kube.prompts import ErrorOutput
from parti_common.kube.clusters import ADMIN_PORT, APP_PORT

__all__ = ["CALL_TIMEOUT_S", "PARTI_CLUSTERS", "Kubectl", "is_ready"]

# Fully qualified, because another CRD may have the same short name.
PARTI_CLUSTERS = "particlusters.parti.dev"
CALL_TIMEOUT_S = 30.0
_FORWARD_TIMEOUT_S = 15.0
_END_TIMEOUT_S = 5.0
_TLS_VOLUME = "parti-tls"
_TLS_FILES = ("tls.crt", "tls.key", "ca.crt")
_FORWARDING = re.compile(rb"Forwarding from 127\.0\.0\.1:(\d+)")


@dataclass(frozen=True, slots=True)
class Kubectl:
    """Runs `kubectl` with a fixed namespace, context and kubeconfig."""

    namespace: str = ""
    context: str = ""
    kubeconfig: str = ""
    flags: tuple[str, ...] = ()  # further global flags, such as --as=alice

    def get(self, *arguments: str) -> Any:
        """Run `kubectl get ARGUMENTS` and return the parsed JSON."""
        return json.loads(self.text("get", *arguments, "-o", "json"))

    def text(
        self, *arguments: str, stdin: IO[bytes] | None = None, timeout_s: float = CALL_TIMEOUT_S
    ) -> str:
        """Run kubectl and return its stdout. Raises CliError with its stderr if it fails."""
        with tempfile.TemporaryFile() as stdout:
            with self._started(arguments, stdin=stdin, stdout=stdout) as (process, errors):
                try:
                    errors.wait(partial(_has_exited, process), timeout_s)
                except TimeoutError as error:
                    hint = "Does `kubectl get nodes` work?"
                    raise CannotConnectError(str(error), hint=hint) from error
            if process.returncode:
                text = errors.rest() or f"kubectl exited with code {process.returncode}"
                raise CliError(text, multiline=True)
            stdout.seek(0)
            # Logs hold whatever applications print.
            return stdout.read().decode("utf-8", "backslashreplace").replace("\r\n", "\n")

    def pods_of(self, cluster: str) -> list[Any]:
        """Return the pods of a PartiCluster, ready ones first."""
        selector = self.get(PARTI_CLUSTERS, cluster).get("status", {}).get("selector", "")
        if not selector:
            raise CliError(
                f"particluster/{cluster} has no pods yet: the operator has not reconciled it",
                hint="Is the operator running? See `kubectl describe particluster`.",
            )
        pods = self.get("pods", "-l", selector)["items"]
        return sorted(pods, key=lambda pod: (not is_ready(pod), pod["metadata"]["name"]))

    @contextlib.contextmanager
    def admin_access(self, cluster: str) -> Iterator[tuple[str, str]]:
        """Forward the admin port of one of the cluster's pods; yield (address, certificate folder).

        The folder is "" if there is no client certificate.
        """
        with (
            self._reached(cluster, ADMIN_PORT) as (address, pod),
            tempfile.TemporaryDirectory(prefix="parti-") as folder,
        ):
            files = self._certificate(cluster, _mounted_secret(pod))
            for name, content in files.items():
                (Path(folder) / name).write_bytes(content)
            yield address, folder if files else ""

    @contextlib.contextmanager
    def app_address(self, cluster: str) -> Iterator[str]:
        """Forward the app port of one of the cluster's pods and yield the local address."""
        with self._reached(cluster, APP_PORT) as (address, _):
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
        """Return the files of the admin Secret, or {} if they are unavailable or do not fit the
        pod.

        The members' key is never fetched. The operator's Secrets exist before and after pods use
        them, so the mounted Secret decides. If the user may not read the Secret, continue without a
        certificate: the members may not require one.
        """
        if not mounted:
            return {}
        name = f"{cluster}-admin"
        try:
            found = self.text("get", "secret", name, "--ignore-not-found", "-o", "json")
        except CliError as error:
            output.note(f"continuing without a certificate: {error.message}")
            return {}
        secret = json.loads(found.strip() or "{}")
        data = secret.get("data", {})
        has_own_ca = mounted not in (f"{cluster}-tls", f"{cluster}-parti-tls")
        if (has_own_ca and _is_managed_by_operator(secret)) or any(
            file not in data for file in _TLS_FILES
        ):
            return {}
        return {file: base64.b64decode(data[file]) for file in _TLS_FILES}

    @contextlib.contextmanager
    def _forwarded(self, pod: str, port: int) -> Iterator[str]:
        arguments = ("port-forward", "--address", "127.0.0.1", f"pod/{pod}", f":{port}")
        with self._started(arguments, stdout=subprocess.PIPE) as (process, errors):
            ports: Future[int | None] = Future()
            threading.Thread(target=_read_port, args=(process, ports), daemon=True).start()
            try:
                errors.wait(lambda seconds: bool(wait([ports], seconds).done), _FORWARD_TIMEOUT_S)
            except TimeoutError as error:
                raise _unreachable(pod, str(error)) from error
            if ports.result() is None:
                raise _unreachable(pod, errors.rest() or "no output from kubectl port-forward")
            yield f"127.0.0.1:{ports.result()}"

    @contextlib.contextmanager
    def _started(
        self, arguments: Sequence[str], *, stdout: IO[bytes] | int, stdin: IO[bytes] | None = None
    ) -> Iterator[tuple[subprocess.Popen[bytes], ErrorOutput]]:
        """Start kubectl, and end it afterwards. It shares the terminal's input, for a sign-in."""
        with without_defaults(self._command(arguments)) as (command, environment):
            process = subprocess.Popen(
                command, stdin=stdin, stdout=stdout, stderr=subprocess.PIPE, env=environment
            )
            assert process.stderr is not None, "a pipe was asked for"
            try:
                yield process, ErrorOutput(process.stderr)
            finally:
                process.terminate()
                if not _has_exited(process, _END_TIMEOUT_S):
                    process.kill()
                    process.wait()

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
        return [program, *chosen, *self.flags, *arguments]


def _mounted_secret(pod: Any) -> str:
    """Return the name of the Secret with the sidecar's certificate, or "" if it has no TLS."""
    volumes = (one for one in pod.get("spec", {}).get("volumes", []) if one["name"] == _TLS_VOLUME)
    sources = (each for one in volumes for each in one.get("projected", {}).get("sources", []))
    return next((each["secret"]["name"] for each in sources if "secret" in each), "")


def _is_managed_by_operator(secret: Any) -> bool:
    labels = secret.get("metadata", {}).get("labels", {})
    return bool(labels.get("app.kubernetes.io/managed-by") == "parti-operator")


def is_ready(pod: Any) -> bool:
    """Return whether the pod has the condition Ready."""
    conditions = pod.get("status", {}).get("conditions", [])
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def _has_exited(process: subprocess.Popen[bytes], within_s: float) -> bool:
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(within_s)
    return process.returncode is not None


def _unreachable(pod: str, why: str) -> CannotConnectError:
    hint = "Is the pod running? Are you allowed to port-forward to it?"
    return CannotConnectError(f"cannot reach pod/{pod}: {why}", hint=hint)


def _read_port(process: subprocess.Popen[bytes], port: Future[int | None]) -> None:
    """Report the forwarded port, or None. Reads until EOF, so that kubectl never blocks."""
    assert process.stdout is not None, "a pipe was asked for"
    with process.stdout:
        for line in process.stdout:
            if not port.done() and (found := _FORWARDING.search(line)):
                port.set_result(int(found[1]))
    if not port.done():
        port.set_result(None)
