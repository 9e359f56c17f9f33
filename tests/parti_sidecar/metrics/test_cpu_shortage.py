"""A sidecar says that it lacks CPU only if it both waits for one and lags."""

import pytest

from parti_sidecar.metrics.loop_lag import WARN_AGAIN_S, LoopLagProbe


@pytest.mark.parametrize(
    ("waiting", "lag_ms", "seconds", "lacks_cpu"),
    [
        (0.9, 300, 5, True),
        (0.9, 300, 2, False),  # a moment, as at a start
        (0.9, 20, 5, False),  # a busy node on which it still runs on time
        (0.1, 3_000, 5, False),  # it is blocked, or uses a whole core
    ],
)
def test_only_a_lasting_wait_with_lag_is_a_shortage(waiting, lag_ms, seconds, lacks_cpu, caplog):
    probe = LoopLagProbe()
    probe.record(lag_ms)
    for now_s in range(seconds + 1):
        probe.record_cpu_wait(now_s, now_s * waiting)
    assert probe.lacks_cpu is lacks_cpu
    assert ("spec.sidecar.resources" in caplog.text) is lacks_cpu


def test_the_warning_is_repeated_seldom_and_the_shortage_ends(caplog):
    probe, seconds = LoopLagProbe(), round(2 * WARN_AGAIN_S)
    probe.record(300)
    for now_s in range(seconds + 5):
        probe.record_cpu_wait(now_s, min(now_s, seconds))
    assert not probe.lacks_cpu
    assert len(caplog.records) == 2
