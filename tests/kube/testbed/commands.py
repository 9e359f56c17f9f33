"""Run programs and wait for conditions, with deadlines and informative errors."""

import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import IO, ClassVar

COMMAND_DEADLINE_S = 60.0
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
) -> str:
    """Run a program and return its stdout. Raises TestbedError with its output if it fails."""
    words = [str(argument) for argument in arguments]
    try:
        done = subprocess.run(
            words,
            capture_output=True,
            # stdin is the given text, a file or /dev/null, but never our terminal.
            input=None if given is None else given.encode(),
            stdin=None if given is not None else stdin or subprocess.DEVNULL,
            timeout=deadline_s,
            env=environment,
            cwd=folder,
            check=False,
        )
    except OSError as error:
        raise TestbedError(f"`{words[0]}` cannot be run: {error}") from None
    except subprocess.TimeoutExpired as error:
        output = _end(error.stderr or error.stdout)
        raise TestbedError(f"`{' '.join(words)}` took over {deadline_s:.0f} s:\n{output}") from None
    if done.returncode:
        output = _end(done.stderr or done.stdout)
        raise TestbedError(f"`{' '.join(words)}` ended with {done.returncode}:\n{output}")
    return done.stdout.decode(errors="replace")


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
