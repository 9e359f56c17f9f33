"""Clusters of one member that the tests of a file share; each test deploys its application."""

from collections.abc import Iterator

import pytest

from tests.sdks.deployment import Deployment, deployment


@pytest.fixture
def hosted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """A cluster with an entity host."""
    with deployment(tmp_path_factory.mktemp("hosted"), entity_store="sqlite") as started:
        yield started


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """A cluster for Python workers."""
    with deployment(tmp_path_factory.mktemp("plain")) as started:
        yield started
