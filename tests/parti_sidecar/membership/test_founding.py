"""When an empty member listens before it founds a cluster."""

import asyncio
from pathlib import Path

import pytest

from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.membership.founding import ClusterExistsError, Founding
from parti_sidecar.peer_api.dialling import HANDSHAKE_MS
from parti_sidecar.peer_api.link import RETRY_LAST_MS


def test_the_default_outlasts_a_failed_dial_and_the_longest_pause_after_it():
    config = SidecarConfig(data_dir=Path("unused"))
    assert config.bootstrap_listen_ms > HANDSHAKE_MS + 1.2 * RETRY_LAST_MS


@pytest.mark.parametrize(
    ("peer", "advertised", "listen_ms", "listens"),
    [
        ("10.0.0.1:5101", "10.0.0.1:5101", 3_600_000, True),
        ("10.0.0.1:0", "a:5101", 3_600_000, True),
        ("10.0.0.1:0", "10.0.0.1:0", 3_600_000, False),
        ("10.0.0.1:5101", "10.0.0.1:5101", 0, False),
    ],
)
async def test_a_dial_at_a_known_address_prevents_the_founding(
    peer, advertised, listen_ms, listens
):
    addresses = {"peer_address": peer, "advertise_address": advertised}
    config = SidecarConfig(data_dir=Path("unused"), bootstrap_listen_ms=listen_ms, **addresses)
    founding = Founding(config)
    asyncio.get_running_loop().call_soon(founding.dialled_by, "blue")
    if listens:
        with pytest.raises(ClusterExistsError, match="cluster blue expects a member at a:1"):
            await founding.listen("a:1")
    else:
        await founding.listen("a:1")
