"""The gateway's effective times, for times that are set and unset."""

import pytest

from parti_common.gateway_times import derive_gateway_times


@pytest.mark.parametrize(
    ("finish_ms", "save_ms", "wait_ms", "expected"),
    [
        # Expected: the reserved save, the whole save, the closing, the wait and the extra wait.
        (None, None, None, (500, 1_250, 5_500, 10_000, 0)),
        (0, None, None, (500, 1_250, 500, 10_000, 0)),
        (5_001, None, None, (500, 1_250, 5_501, 10_001, 0)),
        (None, 0, None, (0, 0, 5_000, 10_000, 0)),
        (None, 500, None, (500, 500, 5_500, 10_000, 0)),
        (None, 1_250, None, (1_250, 1_250, 6_250, 10_750, 0)),
        (14_000, 2_000, None, (2_000, 2_000, 16_000, 20_500, 0)),
        (None, None, 500, (500, 1_250, 5_500, 500, 0)),
        (None, None, 501, (500, 1_250, 5_500, 501, 750)),
        (None, 1_250, 6_000, (1_250, 1_250, 6_250, 6_000, 0)),
        (14_000, None, 3_000, (500, 1_250, 14_500, 3_000, 750)),
        (14_000, None, 10_000, (500, 1_250, 14_500, 19_000, 0)),
        (14_000, None, 10_001, (500, 1_250, 14_500, 10_001, 750)),
    ],
)
def test_a_given_time_is_kept_and_a_default_adapts(finish_ms, save_ms, wait_ms, expected):
    x = derive_gateway_times(finish_ms=finish_ms, save_ms=save_ms, wait_ms=wait_ms)
    assert (x.reserved_save_ms, x.save_ms, x.closing_ms, x.wait_ms, x.extra_wait_ms) == expected
