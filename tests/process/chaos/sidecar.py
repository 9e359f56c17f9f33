"""`parti-sidecar`, wired to the relay network and to a disk that can be slowed.

    python -m tests.process.chaos.sidecar FLAGS OF PARTI-SIDECAR

The sidecar's code is unchanged. It only gets an ordinary flag (its advertised address) and a
wrapper around its storage.
"""

import sys

from parti_sidecar import main as product
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.process import open_data_dir
from parti_sidecar.storage.base import Storage, StoredState
from tests.process.chaos.network import HOST, VIA
from tests.process.chaos.slow_disk import SWITCH, SlowStorage


def flags_through_network(flags: list[str]) -> list[str]:
    """Return the flags, changed so that all peer traffic goes through the relay network."""
    through = list(flags)
    peer_port = int(flags[flags.index("--peer-address") + 1].rpartition(":")[2])
    through += ["--advertise-address", f"{VIA}:{peer_port}"]
    if "--join" in flags:
        at = flags.index("--join") + 1
        through[at] = through[at].replace(f"{HOST}:", f"{VIA}:")
    return through


_open_storage = open_data_dir.open_storage


def open_slow_storage(
    config: SidecarConfig, force_new_quorum: str = ""
) -> tuple[Storage, StoredState]:
    """Open the sidecar's real storage and wrap it in `SlowStorage`."""
    storage, stored = _open_storage(config, force_new_quorum)
    return SlowStorage(storage, config.data_dir.parent / SWITCH), stored


def main() -> None:
    """Run the sidecar with the changed flags and storage."""
    sys.argv[1:] = flags_through_network(sys.argv[1:])
    open_data_dir.open_storage = open_slow_storage
    product.main()


if __name__ == "__main__":
    main()
