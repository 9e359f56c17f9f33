"""The folders of the repository that hold importable packages."""

from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
SOURCE_FOLDERS: Final = ("operator", "sidecar", "host", "sdk/python", "cli", "common", "proto")


def source_path(file: str) -> Path:
    """Return the repository-relative path of a file given as `package/module.py`."""
    package = file.partition("/")[0]
    for folder in SOURCE_FOLDERS:
        if (ROOT / folder / package).is_dir():
            return Path(folder, file)
    return Path("sidecar", file)
