"""How a worker reads the arrays of a frame."""

from __future__ import annotations

from itertools import product

import pytest

from parti._serving.intake import _filled, _shortest_ms


@pytest.mark.parametrize("length", [1, 3])
def test_a_shorter_or_longer_array_is_refused(length):
    with pytest.raises(ValueError, match=f"{length} values"):
        _filled([7] * length, 2, 0)


def test_the_shortest_timeout_ignores_messages_without_one():
    for timeouts_ms in product(range(3), repeat=3):
        assert _shortest_ms(list(timeouts_ms)) == min(filter(None, timeouts_ms), default=0)
