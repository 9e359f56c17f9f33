"""Run programs and wait for conditions, with deadlines and informative errors."""

import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, ClassVar

COMMAND_DEADLINE_S = 60.0
PATIENT_MAX_S = 3 * 3600.0
POLL_S = 0.25
TAIL_CHARACTERS = 2000


class TestbedError(Exception):
    """A testbed failure, with a message for the user."""

    __test__: ClassVar[bool] = False  # the name would make pytest collect it


def say(text: str) -> None:
    """Print a progress message to stderr."""
    sys.stderr.write(f"testbed: {text}\n")
    sys.stderr.flush()


def tail(path: Path) -> str:
    """Return the end of a log, for an error message."""
    try:
        return path.read_text(errors="replace")[-TAIL_CHARACTERS:]
    except OSError as error:
        return f"(no log: {error})"


def run(
    arguments: Sequence[str | Path],
    *,
    deadline_s: float = COMMAND_DEADLINE_S,
    stdin: IO[bytes] | None = None,
    given: str | None = None,
    environment: Mapping[str, str] | None = None,
    folder: Path | None = None,
    patient: bool = False,
) -> str:
    """Run a program and return its stdout. Raises TestbedError with its output if it fails.

    With `patient`, the deadline starts again as long as the program has used CPU time meanwhile,
    up to `PATIENT_MAX_S`. A build is then ended because it hangs, not because the machine is slow.
    """
    words = [str(argument) for argument in arguments]
    try:
        process = subprocess.Popen(
            words,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            # stdin is the given text, a file or /dev/null, but never our terminal.
            stdin=subprocess.PIPE if given is not None else stdin or subprocess.DEVNULL,
            env=environment,
            cwd=folder,
        )
    except OSError as error:
        raise TestbedError(f"`{words[0]}` cannot be run: {error}") from None
    with process:
        try:
            stdout, stderr = _communicate(process, given, deadline_s, patient=patient)
        finally:
            process.kill()
    if process.returncode:
        output = _end(stderr or stdout)
        raise TestbedError(f"`{' '.join(words)}` ended with {process.returncode}:\n{output}")
    return stdout.decode(errors="replace")


def _communicate(
    process: subprocess.Popen[bytes], given: str | None, deadline_s: float, *, patient: bool
) -> tuple[bytes, bytes]:
    data, waited_s, used = None if given is None else given.encode(), 0.0, {}
    while True:
        try:
            return process.communicate(data, deadline_s)
        except subprocess.TimeoutExpired as error:
            data, waited_s = None, waited_s + deadline_s
            before, used = used, _cpu_ticks(process.pid) if patient else {}
            if used == before or waited_s >= PATIENT_MAX_S:
                command, output = " ".join(process.args), _end(error.stderr or error.stdout)
                raise TestbedError(f"`{command}` took over {waited_s:.0f} s:\n{output}") from None


def _cpu_ticks(pid: int) -> dict[int, list[str]]:
    """Return the CPU times of a process and of each of its descendants."""
    children, times = {}, {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # the process has ended
            fields = path.read_text(errors="replace").rpartition(")")[2].split()
            children.setdefault(int(fields[1]), []).append(int(path.parent.name))
            times[int(path.parent.name)] = fields[11:15]
    family = [pid]
    for each in family:
        family.extend(children.get(each, ()))
    return {each: times[each] for each in family if each in times}


def _end(output: bytes | None) -> str:
    return (output or b"").decode(errors="replace")[-TAIL_CHARACTERS:]


def succeeds(arguments: Sequence[str | Path]) -> bool:
    """Return whether a program exits with 0 within the deadline."""
    try:
        run(arguments)
    except TestbedError:
        return False
    return True


def wait_for[Seen](
    condition: Callable[[], Seen],
    deadline_s: float,
    what: str,
    *,
    poll_s: float = POLL_S,
    seen: Callable[[], str] | None = None,
) -> Seen:
    """Poll `condition` until its result is truthy, and return that result.

    On timeout, raise an error that names `what` and includes the text from `seen`.
    """
    end = time.monotonic() + deadline_s
    while True:
        if answer := condition():
            return answer
        if time.monotonic() > end:
            instead = f"\nseen instead:\n{seen()}" if seen else ""
            raise TestbedError(f"waited {deadline_s:.0f} s in vain for {what}{instead}")
        time.sleep(poll_s)
