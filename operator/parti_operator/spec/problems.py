"""The validation errors of a spec, worded for its author."""

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Problem:
    """One invalid field: its path and what is wrong with it."""

    path: str  # for example spec.timeouts.handover
    text: str

    def __str__(self) -> str:
        return f"{self.path}: {self.text}"


class InvalidSpecError(Exception):
    """The spec is invalid; `problems` lists every invalid field."""

    def __init__(self, problems: Sequence[Problem]) -> None:
        assert problems
        super().__init__("; ".join(map(str, problems)))
        self.problems = tuple(problems)
