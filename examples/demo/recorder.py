"""Records which worker handled which partition and when, and checks the records for overlaps.

Each worker appends the start, the end and the epoch of every handler call to its own file. All use
the machine's monotonic clock, so records of different processes are comparable. A record is written
before the handler continues. A killed worker leaves a start without an end.
"""

import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

_ENTER = "enter"
_EXIT = "exit"


@dataclass(frozen=True, slots=True)
class HandlerCall:
    """One handler call, with its epoch and its start and end times."""

    worker: str
    partition: int
    epoch: int
    enter_ns: int
    exit_ns: int


class Recorder:
    """Writes the records of one worker."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("ab", buffering=0)
        self._calls = 0

    def close(self) -> None:
        self._file.close()

    @contextmanager
    def inside(self, partition: int, epoch: int) -> Iterator[None]:
        """Record the start and the end of the block."""
        self._calls += 1
        call = self._calls
        self._note(_ENTER, call, partition, epoch)
        try:
            yield
        finally:
            self._note(_EXIT, call, partition, epoch)

    def _note(self, kind: str, call: int, partition: int, epoch: int) -> None:
        line = f"{kind} {call} {partition} {epoch} {time.monotonic_ns()}\n"
        self._file.write(line.encode("ascii"))


def read_calls(folder: Path, killed_ns: Mapping[str, int]) -> list[HandlerCall]:
    """Read the calls of all workers. An unfinished call ends at the time its worker was killed."""
    calls: list[HandlerCall] = []
    for path in sorted(folder.glob("*.notes")):
        calls += _calls_of(path, killed_ns.get(path.stem))
    return calls


def faults(calls: Iterable[HandlerCall]) -> list[str]:
    """Describe each overlap of two calls in a partition, and each epoch that failed to rise."""
    by_partition: dict[int, list[HandlerCall]] = {}
    for call in sorted(calls, key=lambda call: call.enter_ns):
        by_partition.setdefault(call.partition, []).append(call)
    found = []
    for partition, sequence in by_partition.items():
        longest = sequence[0]  # the earlier call that ended last
        for earlier, later in pairwise(sequence):
            longest = max(longest, earlier, key=lambda call: call.exit_ns)
            texts = [*_overlap(longest, later), *_epoch_fault(earlier, later)]
            found += [f"partition {partition}: {text}" for text in texts]
    return found


def _overlap(earlier: HandlerCall, later: HandlerCall) -> Iterator[str]:
    if later.enter_ns < earlier.exit_ns:
        yield (
            f"{later.worker} (epoch {later.epoch}) entered before {earlier.worker} "
            f"(epoch {earlier.epoch}) had left"
        )


def _epoch_fault(earlier: HandlerCall, later: HandlerCall) -> Iterator[str]:
    if later.worker != earlier.worker and later.epoch <= earlier.epoch:
        yield (
            f"epoch {later.epoch} of {later.worker} is not above epoch {earlier.epoch} "
            f"of {earlier.worker}"
        )
    elif later.epoch < earlier.epoch:
        yield f"{later.worker} went back from epoch {earlier.epoch} to {later.epoch}"


def _calls_of(path: Path, killed_ns: int | None) -> Iterator[HandlerCall]:
    open_calls: dict[str, tuple[int, int, int]] = {}
    for line in path.read_text(encoding="ascii").splitlines(keepends=True):
        if not line.endswith("\n"):
            continue  # cut short by kill -9; nothing ran after it
        kind, call, partition, epoch, at_ns = line.split()
        if kind == _ENTER:
            open_calls[call] = (int(partition), int(epoch), int(at_ns))
        else:
            yield HandlerCall(path.stem, *open_calls.pop(call), int(at_ns))
    for partition_of_open, epoch_of_open, enter_ns in open_calls.values():
        if killed_ns is None:
            raise ValueError(f"{path.stem} was not killed but never left a handler")
        yield HandlerCall(path.stem, partition_of_open, epoch_of_open, enter_ns, killed_ns)
