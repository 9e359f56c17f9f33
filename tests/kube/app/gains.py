"""Print what was appended to the notes folder, which only pods can read.

`python -m tests.kube.app.gains FOLDER` reads from stdin a JSON object with the number of bytes that
the caller has of each file. It prints the remaining bytes, encoded by `pack`. Heartbeat files are
overwritten in place, so they are always sent whole.

It runs often beside the measured load, so it imports nothing from parti.
"""

import base64
import json
import sys
import zlib
from collections.abc import Mapping
from pathlib import Path

BEAT_SUFFIX = ".beat"


def gains(folder: Path, known: Mapping[str, int]) -> dict[str, bytes]:
    """Return the new bytes of each file, including new files that are empty."""
    found: dict[str, bytes] = {}
    # The files grow meanwhile. Reading `.done`, then `.sent` and last `.notes` keeps an outcome
    # from arriving without its execution.
    for path in sorted(folder.iterdir(), key=lambda path: (path.suffix == ".notes", path.suffix)):
        beat = path.suffix == BEAT_SUFFIX
        with path.open("rb") as file:
            file.seek(0 if beat else known.get(path.name, 0))
            new = file.read()
        if new or path.name not in known:
            found[path.name] = new
    return found


def pack(found: Mapping[str, bytes]) -> str:
    """Encode files as one line of compressed text."""
    text = json.dumps({name: content.decode("latin-1") for name, content in found.items()})
    return base64.b64encode(zlib.compress(text.encode(), level=1)).decode()


def unpack(line: str) -> dict[str, bytes]:
    """Decode the output of `pack`."""
    found: dict[str, str] = json.loads(zlib.decompress(base64.b64decode(line)))
    return {name: content.encode("latin-1") for name, content in found.items()}


def main() -> None:
    """Entry point."""
    sys.stdout.write(pack(gains(Path(sys.argv[1]), json.load(sys.stdin))))


if __name__ == "__main__":
    main()
