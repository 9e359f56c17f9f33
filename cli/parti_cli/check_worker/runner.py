"""Run the checks one after the other, and collect their outcomes.

The checks share a process of the worker, because some runtimes take seconds to start. A failure
gets a new one for the next check, so that it causes no further failures.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from parti_cli.check_worker.checks.lifecycle import late_sidecar
from parti_cli.check_worker.checks.table import WITH_SHORT_LEASE, Check
from parti_cli.check_worker.sidecar import (
    LONG_LEASE_MS,
    RESTARTS_MAX,
    SHORT_LEASE_MS,
    START_S_MIN,
    Options,
    Sidecar,
)
from parti_cli.check_worker.transcript import Line
from parti_cli.check_worker.verdicts import (
    NoAnswerError,
    NotApplicableError,
    UnusableError,
    ViolationError,
)
from parti_cli.errors import CannotConnectError, CliError, UsageError

__all__ = ["Failure", "Outcome", "run_checks"]

_LAST_WORDS_S: Final = 0.3  # a worker that has ended its stream may be about to print the cause


@dataclass(frozen=True, slots=True)
class Failure:
    """What went wrong in a check, with the last frames and the worker's last output."""

    problem: str
    harm: str
    is_timeout: bool
    frames: Sequence[Line]
    output: Sequence[str]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of a check. `note` is the reason for a skip, or a remark on a pass."""

    check: Check
    status: Literal["passed", "failed", "skipped"]
    note: str = ""
    failure: Failure | None = None


async def run_checks(
    checks: Sequence[Check],
    options: Options,
    finished: Callable[[Outcome], None],
    notify: Callable[[str], None],
) -> list[Outcome]:
    """Run the checks, and pass each outcome to `finished`. Raises CliError if none can run."""
    sidecar, outcomes = Sidecar(options, notify), list[Outcome]()
    causes: dict[str, str] = {}  # for each check that a failure has affected, the one that failed
    try:
        await sidecar.listener.open()
        for check in checks:
            if cause := next((causes[name] for name in check.needs if name in causes), None):
                outcome = Outcome(check, "skipped", f"`{cause}` has failed")
                causes[check.name] = cause
            elif (outcome := await _run(sidecar, check)).failure is not None:
                causes[check.name] = check.name
            outcomes.append(outcome)
            finished(outcome)
    finally:
        await sidecar.stop_worker()
        await sidecar.listener.close()
    return outcomes


async def _run(sidecar: Sidecar, check: Check) -> Outcome:
    sidecar.transcript.clear()
    sidecar.lease_ms = SHORT_LEASE_MS if check in WITH_SHORT_LEASE else LONG_LEASE_MS
    try:
        return Outcome(check, "passed", await _attempt(sidecar, check) or "")
    except NotApplicableError as reason:
        return Outcome(check, "skipped", str(reason))
    except UnusableError as error:
        raise await _stopped(sidecar, UsageError, error.problem, error.hint) from None
    except ViolationError as violation:
        return Outcome(check, "failed", failure=await _failure(sidecar, check, violation))


async def _attempt(sidecar: Sidecar, check: Check, restarts: int = 0) -> str | None:
    """Run the steps of a check, and run them again if the worker starts over with a new stream."""
    try:
        if restarts:
            await sidecar.welcome()
        elif sidecar.is_attached:
            sidecar.send(lease=sidecar.renewal())
        elif check.steps is not late_sidecar:
            await _attach_new_process(sidecar)
        return await check.steps(sidecar)
    except ViolationError:
        if restarts == RESTARTS_MAX or not await sidecar.has_started_over():
            raise
    return await _attempt(sidecar, check, restarts + 1)


async def _attach_new_process(sidecar: Sidecar) -> None:
    await sidecar.start_worker()
    began_s = time.monotonic()
    await sidecar.welcome(max(START_S_MIN, sidecar.options.timeout_s))
    sidecar.start_s = time.monotonic() - began_s


async def _failure(sidecar: Sidecar, check: Check, violation: ViolationError) -> Failure:
    """Stop the worker, and describe the violation. Raises CliError if it proves no mistake."""
    is_timeout = isinstance(violation, NoAnswerError)
    if sidecar.listener.unserved and not violation.harm:
        hint = "It may be correct. Check it with a configuration in which it needs no such call."
        raise await _stopped(sidecar, UsageError, violation.problem, hint)
    if not sidecar.has_connected:
        hint = (
            f"The worker must attach to the address in PARTI_ADDRESS ({sidecar.listener.address}). "
            "If its address is fixed, give that port with --port."
        )
        raise await _stopped(sidecar, CannotConnectError, violation.problem, hint)
    if sidecar.is_attached and sidecar.stream.has_ended:
        await asyncio.sleep(_LAST_WORDS_S)
    frames = list(sidecar.transcript.lines)
    await sidecar.stop_worker()
    harm = violation.harm or check.harm
    return Failure(violation.problem, harm, is_timeout, frames, sidecar.program.last_output())


async def _stopped(sidecar: Sidecar, kind: type[CliError], problem: str, hint: str) -> CliError:
    """Stop the worker, and return the error that ends the command."""
    await sidecar.stop_worker()
    lines = [hint]
    if unserved := ", ".join(sorted(sidecar.listener.unserved)):
        lines.insert(0, f"The worker has called {unserved}, which this command does not serve.")
    if output := sidecar.program.last_output():
        lines += ["The worker's last output:", *(f"  {line}" for line in output)]
    return kind(f"cannot check the worker: {problem}", hint="\n".join(lines))
