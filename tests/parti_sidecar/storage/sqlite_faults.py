"""Open a storage whose SQLite calls can fail."""

import os
from collections.abc import Callable
from pathlib import Path

from parti_sidecar.storage.sqlite import SqliteStorage
from tests.parti_sidecar.storage.helpers import (
    MEMBER,
)


class Faults:
    """A step hook that raises the errno given in `at` for a step's name."""

    def __init__(self) -> None:
        self.at: dict[str, int] = {}
        self.passed: list[str] = []

    def __call__(self, name: str) -> None:
        self.passed.append(name)
        if name in self.at:
            raise OSError(self.at[name], os.strerror(self.at[name]))


def open_with(data_dir: Path, hook: Callable[[str], None]) -> SqliteStorage:
    storage = SqliteStorage(data_dir, MEMBER, free_space_floor_bytes=0, step_hook=hook)
    storage.load()
    return storage
