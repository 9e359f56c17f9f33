"""Fixtures of the tests that need a real Kubernetes: `cluster`, `kubectl`, `namespace`, `images`.

They run in a separate invocation, `pytest -m kube`, because they measure time and share one
cluster. Only low-priority work runs concurrently (`tools/beside.py`). If no cluster is available,
they are skipped with a one-line reason.
"""

import os
from collections.abc import Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.kube.clusters import Cluster, cannot, cluster_for_tests, images_for
from tests.kube.parti_images import Images
from tests.kube.scratch import contents, scratch_namespace
from tests.kube.testbed import programs
from tests.kube.testbed.control_plane import ControlPlane, running
from tests.kube.testbed.kubectl import Kubectl

TEST_SECONDS = 180.0
# Ordered by what the tests need and by what they leave behind:
_ORDER = (
    # These have a control plane of their own.
    "test_shared_operator.py",
    "test_adoption.py",
    "test_webhooks.py",
    "test_edited_children.py",
    "test_replicas_handover.py",
    # These need no images, which are built meanwhile.
    "test_kustomize.py",
    "test_crd.py",
    "test_operator_api.py",  # stops the apiserver at its end
    "test_operator_process.py",
    # These start without an operator, so no installation has to be restored after them.
    "test_upgrade.py",
    "test_upgrade_servers.py",
    "test_upgrade_tls.py",
    "test_upgrade_python.py",
    "test_watch_nodes.py",
    "test_manual.py",
    "test_to_production.py",
    "test_graceful.py",
    "test_ordinal.py",
    "test_applications.py",
    "test_backup.py",
    "test_lost_namespace.py",
    "test_kept_state.py",
    "test_pushed_images.py",
    "test_gateway.py",
    "test_stops.py",
    "test_stopping_voters.py",
    "test_hung_handlers.py",
    "test_failing_application.py",
    "test_bad_release.py",
    "test_helm_wait.py",
    "test_releases.py",
    "test_cut.py",
    "test_storage_class.py",
    "test_from_deployment.py",
    "test_entities.py",
    "test_go_worker.py",
    "test_database.py",
    "test_autoscaling.py",
    "test_resizing.py",
    "test_policies.py",
    "test_scaling_bench.py",
    "test_operating.py",
    "test_live_page.py",
    "test_encryption.py",
    "test_company_ca.py",
    "test_copies.py",
    "test_operator_away.py",
    "test_node_loss.py",
    "test_faults.py",  # a power cut at its end: the operator leads again half a minute later
    "test_outage.py",
    # Node loss is reported a minute late if the apiserver was down twice in the previous two
    # minutes, because watchers back off. A power cut does not count, because all daemons
    # restart.
    "test_testbed.py",
    "test_compiled_wheel.py",
    "test_rehearsal.py",  # `make rehearsal` runs it alone
)
_HERE = Path(__file__).parent
_failed = pytest.StashKey[bool]()
_images = pytest.StashKey[Future[Images]]()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark what is in this folder, order it, and keep fixtures out of the tests' time limits.

    The first test's fixtures may build the programs and images, each step with its own deadline.
    """
    items.sort(key=_place)
    for item in items:
        if not item.path.is_relative_to(_HERE):
            continue
        item.add_marker(pytest.mark.kube)
        given = item.get_closest_marker("timeout")
        seconds = float(given.args[0]) if given is not None and given.args else TEST_SECONDS
        item.add_marker(pytest.mark.timeout(seconds, func_only=True), append=False)


def _place(item: pytest.Item) -> int:
    """Return a test's sort key; tests of other folders come first."""
    return _ORDER.index(item.path.name) if item.path.is_relative_to(_HERE) else -1


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Record failures for fixtures that dump the cluster's state, and merge identical skips."""
    report = yield
    if report.when == "setup" and report.skipped and isinstance(report.longrepr, tuple):
        # pytest prints skips with the same location and reason as one line.
        report.longrepr = (__file__, 1, report.longrepr[2])
    if report.failed:
        item.stash[_failed] = True
    return report


@pytest.fixture(scope="session")
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    """A Kubernetes of three nodes, or the one that was given."""
    if "PYTEST_XDIST_WORKER" in os.environ:
        cannot("tests of Kubernetes run alone: pytest -m kube, without xdist")
    logs = tmp_path_factory.mktemp("kube-logs")
    capture = request.config.pluginmanager.getplugin("capturemanager")
    opened = cluster_for_tests(logs)
    # The first start takes minutes, so show its progress.
    with capture.global_and_fixture_disabled():
        found = opened.__enter__()
    builder = ThreadPoolExecutor(1, "images")
    if any("images" in getattr(item, "fixturenames", ()) for item in request.session.items):
        request.session.stash[_images] = builder.submit(images_for, found)
    try:
        yield found
    finally:
        builder.shutdown(cancel_futures=True)
        opened.__exit__(None, None, None)
        if request.session.testsfailed:
            with capture.global_and_fixture_disabled():
                print(f"\nlogs of the cluster's daemons: {logs}")  # noqa: T201


@pytest.fixture(scope="module")
def control_plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    """A new API server without nodes or controllers, which is independent of `cluster`."""
    if reason := programs.obstacle():
        cannot(reason)
    with running(programs.build(), tmp_path_factory.mktemp("control-plane")) as found:
        yield found


@pytest.fixture(scope="session")
def kubectl(cluster: Cluster) -> Kubectl:
    """kubectl for objects that have no namespace."""
    return cluster.kubectl


@pytest.fixture(scope="session")
def images(cluster: Cluster, request: pytest.FixtureRequest) -> Images:
    """parti's images, on every node. Their build starts as soon as the cluster is up."""
    capture = request.config.pluginmanager.getplugin("capturemanager")
    with capture.global_and_fixture_disabled():
        return request.session.stash[_images].result()


@pytest.fixture
def namespace(kubectl: Kubectl, request: pytest.FixtureRequest) -> Iterator[Kubectl]:
    """kubectl for a new namespace that enforces the restricted Pod Security profile."""
    with scratch_namespace(kubectl) as scoped:
        yield scoped
        if request.node.stash.get(_failed, default=False):
            print(contents(scoped))  # noqa: T201
