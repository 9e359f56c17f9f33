"""The timeouts that are derived from lease, handover, patience and drain."""

from pathlib import Path

from parti_common.timeouts import TIMEOUT_MS_MAX, DerivedTimeouts, derive_timeouts
from parti_sidecar.config.settings import SidecarConfig


def test_the_defaults_are_those_of_the_sidecar() -> None:
    config, derived = SidecarConfig(data_dir=Path()), derive_timeouts()
    for name in ("drain_ms", "termination_grace_ms", "parked_age_ms_max", "worker_timeout_ms"):
        assert getattr(derived, name) == getattr(config, name), name
    assert derived.move_deadline_ms == config.move_deadline_ms
    assert (derived.pod_grace_s, derived.stall_after_ms) == (40, 60_000)


def test_long_calls_raise_every_timeout_that_would_cut_them_off() -> None:
    assert derive_timeouts(handover_ms=120_000, patience_ms=300_000) == DerivedTimeouts(
        drain_ms=425_000,
        termination_grace_ms=435_000,
        parked_age_ms_max=132_000,
        worker_timeout_ms=120_000,
        move_deadline_ms=125_000,
        pod_grace_s=555,
        stall_after_ms=660_000,
    )


def test_a_given_drain_is_kept() -> None:
    derived = derive_timeouts(patience_ms=300_000, drain_ms=60_500)
    assert (derived.drain_ms, derived.termination_grace_ms) == (60_500, 70_500)
    assert derived.pod_grace_s == 81


def test_no_setting_exceeds_what_a_sidecar_accepts() -> None:
    derived = derive_timeouts(lease_ms=TIMEOUT_MS_MAX, patience_ms=TIMEOUT_MS_MAX)
    assert derived.drain_ms == derived.parked_age_ms_max == TIMEOUT_MS_MAX
