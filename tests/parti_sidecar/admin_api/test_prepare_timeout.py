"""PrepareToStop reports what remains before its caller's deadline."""

import pytest

from parti_sidecar.admin_api.service import PREPARE_MARGIN_MS, _prepare_timeout_s


@pytest.mark.parametrize(("given_s", "arrives_s"), [(10, 10.1), (100, 101), (1_000, 1_010)])
def test_the_margin_outlasts_the_rounding_of_grpc(given_s: int, arrives_s: float) -> None:
    assert 0.98 * given_s - 1 < _prepare_timeout_s(arrives_s) <= given_s - PREPARE_MARGIN_MS / 1000
