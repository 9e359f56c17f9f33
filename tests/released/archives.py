"""Archives of data that released versions stored."""

from __future__ import annotations

import tarfile
from pathlib import Path
from typing import Final

STORED: Final = Path(__file__).with_name("stored")


def unpack(archive: Path, folder: Path) -> None:
    """Extract an archive. `extractall` warns without a filter, and has none before Python
    3.11.4.
    """
    with tarfile.open(archive) as packed:
        for member in packed:
            content = packed.extractfile(member)
            if content is not None:
                place = folder / member.name
                place.parent.mkdir(parents=True, exist_ok=True)
                place.write_bytes(content.read())
