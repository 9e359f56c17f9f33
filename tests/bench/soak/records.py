"""The raw records of a soak. Each is saved at once, and the verdict uses nothing else."""

import time
from collections import defaultdict
from pathlib import Path
from typing import Final, TypeVar

import msgspec

FILE: Final = "records.jsonl"
MEMORY: Final = "MiB"
DESCRIPTORS: Final = "descriptors"
ROWS: Final = "rows"
DISK: Final = "MiB on disk"


class Record(msgspec.Struct, tag=True):
    """One line of the file. Times are in seconds since the load began."""


class Run(Record):
    version: str
    seconds: float
    has_cgroups: bool


class Sample(Record):
    at_s: float
    levels: dict[str, dict[str, float]]  # by unit, and then by lasting process or table
    peaks_mib: dict[str, float]  # by container


class Fault(Record):
    """An injected fault, from its beginning until the cluster had recovered."""

    cluster: str
    from_s: float
    until_s: float


class Failure(Record):
    cluster: str
    step: str
    from_s: float
    until_s: float
    error: str
    is_wrong: bool = False  # a failed assertion, which no fault excuses


class Exit(Record):
    """The end of a process that the soak did not stop."""

    container: str
    at_s: float
    cause: str


class Work(Record):
    cluster: str
    step: str
    planned: int
    succeeded: int = 0


class Deposits(msgspec.Struct):
    """The count and the sum of acknowledged serial numbers, and those without an answer."""

    count: int = 0
    total: int = 0
    unknown: list[int] = []


class Balance(Record):
    """What an account holds at the end, beside what its callers sent."""

    cluster: str
    key: str
    count: int
    total: int
    sent: Deposits


class End(Record):
    cores: float  # the mean CPU use of all processes, including the callers and PostgreSQL


R = TypeVar("R", bound=Record)
Points = list[tuple[float, float]]


class Recorder:
    """Appends records to a folder's file, and keeps the run's clock."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / FILE
        self.reset_clock()

    def reset_clock(self) -> None:
        self._began_s = time.monotonic()

    def now_s(self) -> float:
        return round(time.monotonic() - self._began_s, 3)

    def add(self, record: Record) -> None:
        with self._path.open("ab") as file:
            file.write(msgspec.json.encode(record) + b"\n")
        if isinstance(record, Failure | Exit):
            print(record, flush=True)


class Records(list[Record]):
    """All records of one run."""

    @classmethod
    def read(cls, folder: Path) -> Records:
        kinds = Run | Sample | Fault | Failure | Exit | Work | Balance | End
        return cls(msgspec.json.Decoder(kinds).decode_lines((folder / FILE).read_bytes()))

    @property
    def run(self) -> Run:
        return self.of(Run)[0]

    def of(self, kind: type[R]) -> list[R]:
        return [record for record in self if isinstance(record, kind)]

    def series(self, unit: str) -> dict[str, Points]:
        """Return the times and values of each process or table that is measured in this unit."""
        found = defaultdict(list)
        for sample in self.of(Sample):
            for name, value in sample.levels.get(unit, {}).items():
                found[name].append((sample.at_s, value))
        return dict(found)

    def peaks_mib(self) -> dict[str, float]:
        found: dict[str, float] = {}
        for sample in self.of(Sample):
            found |= {name: max(mib, found.get(name, 0)) for name, mib in sample.peaks_mib.items()}
        return found
