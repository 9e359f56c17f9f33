"""Kill a local cluster's processes when the program that owns the cluster dies.

`python -m parti_cli.reaper DIR` waits until its stdin closes, which happens even if the owner is
killed with SIGKILL. It then kills the processes in the state file and deletes that file. After a
clean exit of the owner there is nothing left to do.
"""

import signal
import sys
from pathlib import Path

from parti_cli.dev.member_processes import Part, signal_parts
from parti_cli.dev.processes import send_signal
from parti_cli.dev.state import ClusterFiles


def main() -> None:
    """Wait for the owner to exit, then clean up."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    sys.stdin.buffer.read()
    files = ClusterFiles(Path(sys.argv[1]))
    with files.locked():
        if not files.exists():
            return
        state = files.load()
        if state.reloader is not None:
            send_signal(state.reloader, signal.SIGKILL)
        for member in state.members.values():
            signal_parts(files, member, Part.ALL, signal.SIGKILL)
        files.forget()


if __name__ == "__main__":
    main()
