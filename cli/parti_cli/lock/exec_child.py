"""Execute a command that is killed when `parti lock` dies, even by SIGKILL.

`python -I -S exec_child.py PARENT COMMAND...` sets the parent-death signal (Linux) and then
executes COMMAND. It is a separate program that uses only the standard library, because no Python
code may run after a fork in a process with threads.

The command's own children are not killed; the fencing token protects against them.
"""

import ctypes
import os
import signal
import sys
from collections.abc import Mapping, Sequence

CANNOT_RUN = 126  # the shell's exit code for a command that cannot be executed

_PR_SET_PDEATHSIG = 1


def become(command: Sequence[str], environment: Mapping[str, str]) -> None:
    """Replace this process with the command. Raises OSError."""
    # Python ignores SIGPIPE, and the command would inherit that: `loop | head` would never end.
    before = signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    try:
        os.execvpe(command[0], list(command), environment)  # noqa: S606 - no shell is wanted
    finally:
        signal.signal(signal.SIGPIPE, before)


def main() -> None:
    """Set the parent-death signal, then execute the command."""
    parent, command = int(sys.argv[1]), sys.argv[2:]
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:  # the parent died before the signal was set
            os.kill(os.getpid(), signal.SIGKILL)
    try:
        become(command, os.environ)
    except OSError as error:
        sys.stderr.write(f"parti: cannot run {command[0]}: {error.strerror}\n")
        sys.exit(CANNOT_RUN)


if __name__ == "__main__":
    main()
