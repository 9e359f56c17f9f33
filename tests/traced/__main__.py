"""Run existing tests under the real tracers, with a mock collector and no network but loopback.

    python -m tests.traced [TRACER...] [PART...] [-- PYTEST ARGUMENT...]

The default is every part under each tracer. All Python processes that the tests start are traced
too. A part fails unless the collector has received the spans that prove this.
"""

import os
import subprocess
import sys
import time
from collections.abc import Sequence
from typing import Final

from tests.kube.testbed.commands import say
from tests.programs import REQUIRED, install
from tests.support import tracers
from tests.support.layout import ROOT
from tests.support.loopback import has_only_loopback, only_loopback
from tests.support.mock_collector import Span, running_mock_collector
from tests.traced.parts import NOT_TRACEABLE, PARTS, PROGRAMS, Part
from tests.traced.plugin import CHILD, TRACER

TRACERS: Final = {"opentelemetry": tracers.opentelemetry, "ddtrace": tracers.ddtrace}
PART_S: Final = 1_800


def main(arguments: list[str]) -> int:
    """Return 0 if each chosen part passes under each chosen tracer."""
    if not has_only_loopback():
        install([*TRACERS, *PROGRAMS])
        again = [*only_loopback(), sys.executable, "-m", "tests.traced", *arguments]
        return subprocess.run(again, cwd=ROOT, check=False).returncode
    at = arguments.index("--") if "--" in arguments else len(arguments)
    names, options = arguments[:at], arguments[at + 1 :]
    if unknown := {*names} - {*TRACERS, *PARTS}:
        sys.exit(f"{', '.join(unknown)}: name some of {', '.join([*TRACERS, *PARTS])}")
    failures = []
    for tracer in [name for name in TRACERS if name in names] or TRACERS:
        for part in [name for name in PARTS if name in names] or PARTS:
            say(f"{part} under {tracer}")
            start_s = time.monotonic()
            problem = _run(tracer, PARTS[part], options)
            took_s = time.monotonic() - start_s
            say(result := f"{part} under {tracer}, {took_s:.0f} s: {problem or 'passed'}")
            failures += [result] if problem else []
    for failure in failures:
        say(failure)
    return int(bool(failures))


def _run(name: str, part: Part, options: Sequence[str]) -> str:
    """Run a part under a tracer, and return why it has failed, or "" if it has passed."""
    with running_mock_collector() as collector:
        tracer = TRACERS[name](collector.url)
        pytest = [sys.executable, "-m", "pytest", "-q", "-p", "tests.traced.plugin"]
        pytest += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]  # the tracer imports first
        pytest += ["--timeout-method=thread"]  # a hanging thread would outlast the signal
        pytest += [f"--deselect=tests/{test}" for test in NOT_TRACEABLE]
        pytest += [*(options or ["-n", "2", "--dist", "worksteal"])]
        code = subprocess.run(
            [*tracer.launcher, *pytest, *(f"tests/{test}" for test in part.tests)],
            cwd=ROOT,
            env=tracer.environment(os.environ | {TRACER: name, REQUIRED: "1"}),
            timeout=PART_S,
            check=False,
        ).returncode
    return f"FAILED with pytest's code {code}" if code else missing_proof(part, collector.spans)


def missing_proof(part: Part, spans: Sequence[Span]) -> str:
    """Return which of the expected spans the collector has not received, or ""."""
    missing = [name for name in part.libraries if not any(name in one.source for one in spans)]
    if part.has_children and not any(one.service == CHILD for one in spans):
        missing.append("any child process")
    return f"FAILED, because no span came from {', '.join(missing)}" if missing else ""


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
