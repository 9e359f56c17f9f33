"""Ends the processes of a local cluster when the program that owns it dies, however it dies.

`python -m parti_cli.reaper DIR` waits until its standard input closes, which the kernel sees to
even after kill -9 of the owner, then kills what the directory's state remembers as running, and
forgets it. An owner that ends in an orderly way leaves nothing to do.
"""

from __future__ import annotations

import signal
import sys
from pathlib import Path

from parti_cli.dev.member_processes import Part, signal_parts
from parti_cli.dev.processes import send_signal
from parti_cli.dev.state import ClusterFiles


def main() -> None:
    """Wait for the owner's end, then clean up."""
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
