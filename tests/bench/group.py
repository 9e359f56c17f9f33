"""(d) A durable Raft group of three processes, commands of 64 bytes proposed at the leader."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from parti_common.net.grpc_environment import grpc_environment
from tests.bench.stats import Load

Process = subprocess.Popen[str]
MEMBER = (sys.executable, "-m", "tests.bench.group_member")


@contextmanager
def durable_group(command: Sequence[str] = MEMBER) -> Iterator[Process]:
    """Start three member processes and yield the leader's."""
    members: list[Process] = []
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch:
        try:
            members = [_start(command, n, Path(scratch) / f"m{n}") for n in (1, 2, 3)]
            addresses = [_answer(member).strip() for member in members]
            for member in reversed(members):
                _send_line(member, " ".join(["start", *addresses]))
            assert _answer(members[0]).strip() == "leading"
            yield members[0]
        finally:
            for member in members:
                assert member.stdin is not None
                member.stdin.close()
            for member in members:
                member.wait(timeout=20)


def measure(leader: Process, writers: int, batch: int, seconds: float) -> Load:
    """Run one closed-loop measurement in the leader's process."""
    _send_line(leader, f"run {writers} {batch} {seconds}")
    return Load(**json.loads(_answer(leader)))


def _start(command: Sequence[str], number: int, data_dir: Path) -> Process:
    return subprocess.Popen(
        [*command, str(number), str(data_dir)],
        env={**os.environ, **grpc_environment()},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


def _send_line(member: Process, line: str) -> None:
    assert member.stdin is not None
    member.stdin.write(line + "\n")
    member.stdin.flush()


def _answer(member: Process) -> str:
    assert member.stdout is not None
    line = member.stdout.readline()
    assert line, f"a member of the group exited with {member.wait(timeout=10)}"
    return line
