"""`addresses.json` in the data directory: the addresses on which the running sidecar listens.

The program that started the sidecar reads ports chosen by the system (port 0) from here. The file
is written atomically once all ports are bound, and removed on exit. A killed process leaves it
behind until the next start has locked the directory, so a program that waits for the file must
delete it before it starts the sidecar.
"""

import json
from pathlib import Path

import msgspec

ADDRESSES_NAME = "addresses.json"


class BoundAddresses(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where each API listens, with the ports that were chosen."""

    app: str
    peer: str
    admin: str
    http: str
    gateway: str = ""  # absent from the file without a gateway


def publish_addresses(data_dir: Path, addresses: BoundAddresses) -> None:
    """Write the file in one step, so that a reader never sees half of it."""
    path = data_dir / ADDRESSES_NAME
    draft = path.with_suffix(".tmp")
    draft.write_text(json.dumps(msgspec.to_builtins(addresses), indent=2) + "\n", encoding="utf-8")
    draft.replace(path)


def forget_addresses(data_dir: Path) -> None:
    """Remove the file, if there is one."""
    (data_dir / ADDRESSES_NAME).unlink(missing_ok=True)
