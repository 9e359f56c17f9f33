"""The warning about a short lease with a slow election."""

from pathlib import Path

import pytest

from parti_operator.spec import warnings
from parti_operator.spec.elections import ELECTION_MS_DEFAULT
from parti_sidecar.config.settings import SidecarConfig
from tests.parti_operator.defaults import cluster_spec

FROM_CONFIG_MAP = {"valueFrom": {"configMapKeyRef": {"name": "times", "key": "election"}}}


def warnings_of(ttl: str, election: dict | None, **spec) -> tuple[str, ...]:
    env = [] if election is None else [{"name": "PARTI_ELECTION_MS", **election}]
    return warnings(cluster_spec(lease={"ttl": ttl}, sidecar={"env": env}, **spec))


@pytest.mark.parametrize(
    ("ttl", "election", "values"),
    [
        ("700ms", None, ("700 ms", "500 ms", "233")),
        ("700ms", {"value": ""}, ("500 ms",)),
        ("700ms", {"value": "250"}, ("250 ms",)),
        ("1s", None, ("1000 ms", "333")),
        ("1900ms", {"value": "1s"}, ("1000 ms", "633")),
    ],
)
def test_a_short_lease_with_a_slow_election_gets_a_warning(ttl, election, values) -> None:
    (text,) = warnings_of(ttl, election)
    assert all(value in text for value in values)


@pytest.mark.parametrize(
    ("ttl", "election"),
    [
        ("2s", None),
        ("2s", {"value": "1s"}),
        ("1500ms", None),
        *(("700ms", {"value": text}) for text in ("200", "200ms", "0.2 s", "soon", "1,000")),
        ("700ms", FROM_CONFIG_MAP),
    ],
)
def test_fitting_or_unknown_times_get_no_warning(ttl, election) -> None:
    assert warnings_of(ttl, election) == ()


def test_a_single_voter_needs_no_election() -> None:
    assert warnings_of("700ms", None, voters=1) == ()


def test_the_default_is_the_sidecars() -> None:
    assert SidecarConfig(data_dir=Path()).election_ms == ELECTION_MS_DEFAULT
