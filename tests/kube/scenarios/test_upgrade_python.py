"""Entities stay on the last release's SDK and oldest Python while their sidecars are upgraded.

The workers are updated afterwards. The caller and its sender stay as they are until the end.
"""

import shutil
from pathlib import Path

import pytest

from tests.kube.scenarios.clients import (
    DEADLINE_S,
    PATIENT,
    assert_all_succeed,
    plain_pod,
    start_client,
)
from tests.kube.scenarios.counters import entities, url_secret
from tests.kube.scenarios.fleet import CHART, images_of
from tests.kube.scenarios.objects import container
from tests.kube.scenarios.server_fleet import released_fleet
from tests.kube.testbed import buildah, layout
from tests.released.programs import LAST_RELEASE, OLDEST_PYTHON, TODAY, released, released_text

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.external, pytest.mark.timeout(1_800)]

DOCKERFILE = layout.REPOSITORY / "tests/kube/app/released_cart.Dockerfile"
CARTS = {target: f"localhost/parti/released-cart:{target}" for target in ("released", "today")}
ROLLED_DEADLINE_S = 600.0
PRINT_VERSIONS = (
    "import sys, parti_common.version as v; print(v.VERSION, '%d.%d' % sys.version_info[:2])"
)


@pytest.fixture
def carts(cluster, images, tmp_path):
    """Load the cart's images. One has the environment in which other tests run the release."""
    python = Path(released(python=OLDEST_PYTHON).python)
    unused = shutil.ignore_patterns("kubernetes", "share")
    for prefix, part in ((python.resolve().parents[1], ""), (python.parents[1], "lib")):
        target = tmp_path / "python" / part
        shutil.copytree(prefix / part, target, symlinks=True, ignore=unused, dirs_exist_ok=True)
    (tmp_path / "cart.py").write_text(released_text(LAST_RELEASE, "examples/cart/cart.py"))
    for target, name in CARTS.items():
        buildah.build(tmp_path, target, name, DOCKERFILE)
    cluster.nodes().load_built(tuple(CARTS.values()))
    return CARTS


@pytest.fixture
def fleet(cluster, api, images, table, tmp_path_factory):
    with released_fleet(cluster, api, images, table, tmp_path_factory) as found:
        yield found[:2]


def deploy(harness, image):
    """Run the cart from this image, and wait until all pods have it."""

    def has_reached_all():
        return {pod["spec"]["containers"][0]["image"] for pod in harness.pods()} == {image}

    app = container("app", image, "examples.cart.cart")
    app["env"] = [{"name": "STORE", "valueFrom": entities()["store"]}]
    harness.apply(template={"spec": {"containers": [app]}}, **PATIENT)
    harness.wait(f"pods of {image}", has_reached_all, ROLLED_DEADLINE_S)
    harness.wait_whole(DEADLINE_S)


def versions(harness):
    """Return each pair of the versions of parti and Python that an application has."""
    command = ("python", "-c", PRINT_VERSIONS)
    names = (pod["metadata"]["name"] for pod in harness.pods())
    return {tuple(harness.kubectl.exec(x, *command, container="app").split()) for x in names}


@pytest.mark.usefixtures("database")
def test_no_call_fails_when_the_sidecars_and_then_the_applications_are_upgraded(
    carts, fleet, images, record_property
):
    installed, harness = fleet
    old = {(released(python=OLDEST_PYTHON).version, OLDEST_PYTHON)}
    harness.kubectl.apply(url_secret())
    deploy(harness, carts["released"])
    caller = plain_pod("caller", carts["released"], "tests.kube.app.cart_caller", sends=True)
    start_client(harness.kubectl, caller)
    assert (images_of(harness), versions(harness)) == ({installed.former}, old)

    installed.helm("upgrade", "parti", CHART, "--reuse-values")
    harness.wait("new sidecars", lambda: images_of(harness) == {images.sidecar}, ROLLED_DEADLINE_S)
    harness.wait_whole(DEADLINE_S)
    assert versions(harness) == old
    assert_all_succeed(harness.kubectl, "caller")

    deploy(harness, carts["today"])
    assert versions(harness) == {(TODAY.version, buildah.PYTHON)}
    record_property("calls", assert_all_succeed(harness.kubectl, "caller"))
