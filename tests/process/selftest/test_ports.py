"""Port reservations between concurrent tests."""

import pytest

from tests.process import ports


def test_no_two_runs_get_the_same_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    with ports.claimed_base_port() as mine:
        places = range(mine + 100, mine + 300, 100)  # free while the outer block is reserved
        monkeypatch.setattr(ports, "BASE_PORTS", places)
        with ports.claimed_base_port() as one, ports.claimed_base_port() as other:
            assert {one, other} == set(places)
            with pytest.raises(OSError, match="no free ports"), ports.claimed_base_port():
                pass
        with ports.claimed_base_port() as again:
            assert again in places
