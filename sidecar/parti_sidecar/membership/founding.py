"""Keeps a member that has lost its disk from founding a second cluster.

The setting `bootstrap` may stay in a unit file long after the first start. Without its disk, the
member cannot tell that it had a cluster, but that cluster keeps dialling its address. So an empty
member listens before it founds one.
"""

import asyncio
import logging
from contextlib import suppress

from parti_common.logs import event
from parti_common.net.addresses import split_address
from parti_sidecar.config.settings import SidecarConfig

_log = logging.getLogger(__name__)


class ClusterExistsError(Exception):
    """A cluster expects a member at the address at which this one was to found another."""

    def __init__(self, cluster_id: str, address: str) -> None:
        super().__init__(
            f"bootstrap: cluster {cluster_id} expects a member at {address}, so no second cluster"
            " is founded. To enter it, replace `bootstrap` with `join` and another member's"
            " address. To found a new cluster, stop all members of that one first"
        )


class Founding:
    """Notices the clusters that dial this member while it has none."""

    def __init__(self, config: SidecarConfig) -> None:
        self._config = config
        self._cluster_id = ""
        self._was_dialled = asyncio.Event()

    def dialled_by(self, cluster_id: str) -> None:
        """Record a peer's handshake."""
        self._cluster_id = cluster_id
        self._was_dialled.set()

    async def listen(self, advertised: str) -> None:
        """Wait for `bootstrap_listen_ms`. Raises ClusterExistsError as soon as a cluster dials.

        No cluster knows a port that the system has just chosen, so that needs no wait.
        """
        config = self._config
        has_port = (
            split_address(config.peer_address)[1] or split_address(config.advertise_address)[1]
        )
        if not (has_port and config.bootstrap_listen_ms):
            return
        event(
            _log, "waiting to be dialled by an existing cluster", for_ms=config.bootstrap_listen_ms
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(config.bootstrap_listen_ms / 1000):
                await self._was_dialled.wait()
        if self._was_dialled.is_set():
            raise ClusterExistsError(self._cluster_id, advertised)
