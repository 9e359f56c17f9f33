"""Archives of data that released versions stored."""

import re
import tarfile
from pathlib import Path
from typing import Final

import pytest

STORED: Final = Path(__file__).with_name("stored")


def archives(name: str) -> list[Path]:
    """Return the archives `NAME-*`. There must be some, so that no test vanishes unnoticed."""
    found = sorted(STORED.glob(f"{name}-*.tar.xz"))
    assert found, f"{STORED} has no archive of {name}"
    return found


def each_archive(name: str) -> pytest.MarkDecorator:
    """Run a test with each archive `NAME-*` as its `archive`."""
    return pytest.mark.parametrize("archive", archives(name), ids=lambda path: path.name)


def version_of(archive: Path) -> tuple[int, ...]:
    """Return the major and minor version of the release that wrote last to an archive."""
    return tuple(map(int, re.findall(r"(\d+)\.(\d+)\.\d+", archive.name)[-1]))


def pack(folder: Path, archive: Path) -> None:
    with tarfile.open(archive, "w:xz", preset=9) as packed:
        packed.add(folder, "")


def unpack(archive: Path, folder: Path) -> None:
    with tarfile.open(archive) as packed:
        packed.extractall(folder, filter="data")
