"""Fixtures that run `parti` in the test process against the fake cluster."""

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from click.testing import CliRunner, Result

from parti_cli.main import root
from tests.parti_cli.fakes import FakeCluster, served

Run = Callable[..., Result]


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster()


@pytest.fixture
def run(cluster: FakeCluster) -> Iterator[Run]:
    """Return a function that runs a command, with the fake's address in the environment."""
    with served(cluster) as address:

        def invoke(*arguments: str, stdin: str | None = None) -> Result:
            environment = {"PARTI_ADMIN": address, "PARTI_ADDRESS": address}
            return CliRunner().invoke(root, arguments, input=stdin, env=environment)

        yield invoke


@pytest.fixture
def run_json(run: Run) -> Callable[..., Any]:
    """Return a function that runs a command, requires success and parses its JSON output."""

    def invoke(*arguments: str) -> Any:
        result = run(*arguments, "-o", "json")
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout)

    return invoke
