"""The division of the open-file limit among connections."""

import logging

import msgspec
import pytest

from parti_sidecar.config.connections import Connections
from parti_sidecar.process.open_files import FILES_RESERVED, connections_for


def test_a_high_limit_allows_the_configured_connections() -> None:
    assert connections_for(65_536, 1_024) == Connections()
    assert connections_for(65_536, 2_000).client_streams == 2_000


@pytest.mark.parametrize("proxied", [False, True])
@pytest.mark.parametrize("files", [256, 512, 1_024, 4_096])
def test_connection_limits_leave_files_for_the_disk_and_other_members(
    files: int, *, proxied: bool, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.WARNING):
        found = connections_for(files, 1_024, proxied=proxied)
    inner = 2 * (found.peer_calls + found.admin_calls) if proxied else 0
    assert sum(msgspec.structs.astuple(found)) + inner <= files - min(FILES_RESERVED, files // 2)
    assert found.client_streams > files // 6
    assert "raise the hard limit" in caplog.text or found.client_streams == 1_024
