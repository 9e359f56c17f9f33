import pytest

from tests.parti_raft.simulation import Simulation
from tests.support.seeds import chosen_seeds

_EVENTS = 10_000


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(10, new=100))
@pytest.mark.parametrize("size", [3, 5])
def test_random_network(size: int, seed: int) -> None:
    simulation = Simulation(seed, size)
    try:
        simulation.run(_EVENTS)
        simulation.recover()
    except Exception as error:
        raise AssertionError(f"replay with PARTI_SEED={seed}") from error
    assert simulation.committed, "nothing was committed: the run proves nothing"
