"""The sidecar flags that `parti dev up` derives from its `--set` options."""

from pathlib import Path

import pytest

from parti_cli.dev.settings import extra_stop_s, sidecar_flags
from parti_cli.dev.state import ClusterFiles, ClusterState
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.config.sources import ConfigError, load_config, parse_arguments


def loaded(*settings: str) -> SidecarConfig:
    flags = ["--data-dir", "unused", "--bootstrap", *sidecar_flags(settings)]
    return load_config(parse_arguments(flags, "0"), {})


@pytest.mark.parametrize(
    ("settings", "seconds"),
    [
        ((), (10, 20, 30, 15)),
        (("handover_ms=70000",), (70, 80, 90, 75)),
        (("Handover-MS=2 min",), (120, 130, 140, 125)),
        (("handover_ms=70s", "drain_ms=100s"), (70, 100, 110, 75)),
        (("handover_ms=70s", "termination_grace_ms=74s"), (70, 72, 74, 75)),
        (("move_patience_ms=5min", "handover_ms=2min"), (120, 425, 435, 125)),
        (("move_patience_ms=0", "handover_ms=70s"), (70, 75, 85, 75)),
        (("drain_ms=4s",), (2, 4, 30, 15)),
        (("termination_grace_ms=8s",), (2, 4, 8, 15)),
    ],
)
def test_dependent_timeouts_follow_the_given_ones(
    settings: tuple[str, ...], seconds: tuple[int, ...]
) -> None:
    got = loaded(*settings)
    found = (got.handover_ms, got.drain_ms, got.termination_grace_ms, got.move_deadline_ms)
    assert found == tuple(1000 * each for each in seconds)


def test_parked_messages_outlast_a_long_handover_unless_a_setting_says_otherwise() -> None:
    assert loaded().parked_age_ms_max == 30_000
    assert loaded("handover_ms=2min").parked_age_ms_max == 132_000
    assert loaded("handover_ms=2min", "parked_age_ms_max=9s").parked_age_ms_max == 9_000


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        (("handover_ms=70s", "drain_ms=20s"), "must be below drain_ms"),
        (("handover_ms=1,000",), "not '1,000'"),
        (("handover_ms=soon",), "'soon'"),
    ],
)
def test_wrong_settings_are_left_for_the_sidecar_to_refuse(
    settings: tuple[str, ...], reason: str
) -> None:
    with pytest.raises(ConfigError, match=reason):
        loaded(*settings)


def test_a_worker_may_pause_for_an_hour_unless_a_setting_says_otherwise(tmp_path: Path) -> None:
    assert (loaded().worker_silence_ms, loaded().worker_timeout_ms) == (3_600_000, 3_600_000)
    assert loaded("worker_silence_ms=5s").worker_silence_ms == 5_000
    (tmp_path / "settings.yaml").write_text("worker_silence_ms: 7s")
    assert loaded(f"config={tmp_path}/settings.yaml").worker_silence_ms == 7_000


def test_stopping_waits_for_a_long_handover(tmp_path: Path) -> None:
    files = ClusterFiles(tmp_path)
    files.save(ClusterState(1, sidecar_flags(["handover_ms=70s"]), [], 0))
    assert extra_stop_s(files) == 60
