"""The raw result of a run, and its file in the output folder."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import msgspec

from tests.bench.pekko.plan import Run
from tests.bench.pekko.records import History


class Rates(msgspec.Struct):
    """The figures of one system in a run of the rates."""

    idle_mb: float
    loaded_mb: float = 0.0
    warm_up: list[tuple[int, float]] = []  # the calls in flight and the rate of each round
    rounds: dict[int, list[float]] = {}  # the rates by calls in flight


class Result(msgspec.Struct, frozen=True):
    """A run of a fault has a history, and a run of the rates has those of each system."""

    machine: dict[str, Any]
    busy_cores: float  # of the whole machine, on average
    history: History | None = None
    rates: dict[str, Rates] = {}


def path_of(folder: Path, run: Run) -> Path:
    return folder / f"{run.name}.json"


def save(folder: Path, run: Run, result: Result) -> None:
    """Write the file whole or not at all, because a later start skips each run that has one."""
    partial = path_of(folder, run).with_suffix(".partial")
    partial.write_bytes(msgspec.json.encode(result))
    partial.replace(path_of(folder, run))


def load(folder: Path, runs: Iterable[Run]) -> dict[Run, Result]:
    """Return the results of those runs that have one."""
    return {
        run: msgspec.json.decode(path.read_bytes(), type=Result)
        for run in runs
        if (path := path_of(folder, run)).exists()
    }
