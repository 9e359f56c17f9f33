"""Run Docker, kind, kubectl and Helm against one kubeconfig, with deadlines and progress."""

import os
import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tools.images import ROOT

STEP_S = 600.0
PROGRESS_S = 10.0
# These variables would override the kubeconfig, or choose another engine than Docker.
_OVERRIDES = ("HELM_KUBE", "HELM_NAMESPACE", "KUBERNETES_", "KIND_EXPERIMENTAL_PROVIDER", "ENGINE")


class StepError(Exception):
    """A step has failed. The message is for the user."""


def heading(title: str) -> None:
    """Print the title of a step."""
    print(f"\n== {title}", flush=True)


def say(text: str) -> None:
    """Print a line within a step."""
    print(f"   {text}", flush=True)


def wait_until(missing: Callable[[], str], deadline_s: float = STEP_S) -> None:
    """Poll until `missing` returns "", and print what it returns now and then."""
    began = shown = time.monotonic()
    while what := missing():
        now = time.monotonic()
        if now - began > deadline_s:
            raise StepError(f"gave up after {deadline_s:.0f} s of waiting for {what}")
        if now - shown > PROGRESS_S:
            say(f"[{now - began:.0f} s] waiting for {what}")
            shown = now
        time.sleep(1)


class Shell:
    """Runs commands in the clone's root. They know no cluster but that of `kubeconfig`."""

    def __init__(self, kubeconfig: Path) -> None:
        kept = {name: text for name, text in os.environ.items() if not name.startswith(_OVERRIDES)}
        self._environment = kept | {
            "KUBECONFIG": str(kubeconfig),
            "KUBECACHEDIR": str(kubeconfig.with_name("cache")),
            "KUBERC": "off",  # a user's defaults could make `kubectl delete` ask for confirmation
        }

    def start(self, *command: str, **streams: Any) -> subprocess.Popen[str]:
        """Start a command."""
        return subprocess.Popen(command, cwd=ROOT, env=self._environment, text=True, **streams)

    def read(self, *command: str, given: str = "", deadline_s: float = STEP_S) -> str:
        """Run a command and return its output. Its errors are shown only if it fails."""
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        began, unsent = time.monotonic(), given
        with self.start(*command, **pipes) as process:
            while time.monotonic() - began < deadline_s:
                try:
                    output, errors = process.communicate(unsent, PROGRESS_S)
                except subprocess.TimeoutExpired:
                    say(f"[{time.monotonic() - began:.0f} s] waiting for {' '.join(command[:2])}")
                    unsent = ""
                    continue
                if process.returncode:
                    raise StepError(f"`{shlex.join(command)}` has failed:\n{errors or output}")
                return output
            process.kill()
        raise StepError(f"`{shlex.join(command)}` did not finish within {deadline_s:.0f} s")

    def run(self, *command: str, given: str = "") -> None:
        """Print a command, and run it as `read` does."""
        say(f"$ {shlex.join(command)}")
        self.read(*command, given=given)

    def show(self, *command: str, deadline_s: float = 3 * STEP_S) -> None:
        """Print a command, and run it with its own output on the terminal."""
        say(f"$ {shlex.join(command)}")
        with self.start(*command, stdin=subprocess.DEVNULL) as process:
            try:
                if process.wait(deadline_s):
                    raise StepError(f"`{shlex.join(command)}` has failed: see its error above")
            except subprocess.TimeoutExpired:
                process.kill()
                raise StepError(f"{command[0]} did not finish within {deadline_s:.0f} s") from None
