"""Fitting the size settings to the data volume."""

from pathlib import Path

import pytest

from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.process.volume import fit_to_size

MIB = 1 << 20
ASKED = SidecarConfig(data_dir=Path("unused"))


def test_a_large_volume_holds_everything() -> None:
    assert fit_to_size(ASKED, 1024 * MIB) == ASKED


def test_a_volume_that_reports_no_size_is_not_a_small_one() -> None:
    assert fit_to_size(ASKED, 0) == ASKED


@pytest.mark.parametrize("volume_mib", [16, 32, 64, 100, 128, 256])
def test_log_and_store_fit_beside_what_is_kept_free(volume_mib: int) -> None:
    found = fit_to_size(ASKED, volume_mib * MIB)
    assert found.snapshot_every_bytes <= volume_mib * MIB // 16
    assert found.kv_bytes_max == min(
        ASKED.kv_bytes_max, max(volume_mib // 8, volume_mib - 64) * MIB
    )
