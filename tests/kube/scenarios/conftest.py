"""Fixtures of the scenarios: one shared operator, and one PartiCluster under load per file."""

from collections.abc import Iterator

import pytest

from tests.kube.clusters import Cluster
from tests.kube.parti_images import Images
from tests.kube.proxy import Reader, reader
from tests.kube.scenarios.counters import load_counter_image, running_database
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.installation import Installation, installed
from tests.kube.scenarios.table import Table, as_text
from tests.kube.scratch import contents, scratch_namespace
from tests.support.postgres import Postgres

_table = pytest.StashKey[Table]()


@pytest.fixture(scope="session")
def table(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Table:
    """The result table of the session."""
    return request.config.stash.setdefault(_table, Table(tmp_path_factory.mktemp("scenarios")))


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Show the table at the end."""
    found = config.stash.get(_table, None)
    if found is not None and found.rows:
        terminalreporter.section("scenarios on Kubernetes")
        terminalreporter.write_line(as_text(found.rows))
        terminalreporter.write_line(f"as JSON: {found.path}")


@pytest.fixture(scope="session")
def api(cluster: Cluster) -> Iterator[Reader]:
    """A reader of the apiserver."""
    with reader(cluster.kubectl) as found:
        yield found


@pytest.fixture(scope="session")
def installation(
    cluster: Cluster, api: Reader, images: Images, table: Table
) -> Iterator[Installation]:
    """The operator, installed by the chart."""
    nodes = api.items("/api/v1/nodes")
    if len({node["status"]["nodeInfo"]["bootID"] for node in nodes}) > 1:
        pytest.skip("the nodes share no clock: notes of several machines cannot be compared")
    with installed(cluster, api, images) as found:
        yield found


@pytest.fixture(scope="module")
def harness(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    cluster: Cluster,
    api: Reader,
    images: Images,
    installation: Installation,
    table: Table,
) -> Iterator[Harness]:
    """The harness of this file's PartiCluster, which the file's first test applies."""
    failed = request.session.testsfailed
    with scratch_namespace(cluster.kubectl) as kubectl:
        found = Harness(cluster, kubectl, api, images, table, tmp_path_factory.mktemp("notes"))
        yield found
        if request.session.testsfailed > failed:
            print(found.said(), contents(kubectl), installation.said(), sep="\n")  # noqa: T201


@pytest.fixture(scope="module")
def second_harness(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    harness: Harness,
    api: Reader,
    table: Table,
) -> Iterator[Harness]:
    """The harness of a second PartiCluster, in a namespace of its own."""
    failed, folder = request.session.testsfailed, tmp_path_factory.mktemp("notes")
    with scratch_namespace(harness.cluster.kubectl) as kubectl:
        found = Harness(harness.cluster, kubectl, api, harness.images, table, folder)
        yield found
        if request.session.testsfailed > failed:
            print(found.said(), contents(kubectl), sep="\n")  # noqa: T201


@pytest.fixture
def uncached_dns(cluster: Cluster) -> Iterator[None]:
    """CoreDNS without its cache, so that a replaced pod's name leads to it at once."""
    testbed = cluster.nodes()
    try:
        testbed.restart_dns(caches=False)
        yield
    finally:
        testbed.restart_dns(caches=True)


@pytest.fixture(scope="session")
def counter_image(
    cluster: Cluster, images: Images, tmp_path_factory: pytest.TempPathFactory
) -> str:
    """The image of the entity Counter, on every node."""
    return load_counter_image(cluster.nodes(), tmp_path_factory.mktemp("counter"))


@pytest.fixture(scope="module")
def database(cluster: Cluster) -> Iterator[Postgres]:
    """An empty PostgreSQL that pods reach."""
    with running_database(cluster.nodes()) as server:
        yield server
