"""The cart example rolls under load through its Service, and no request fails."""

from __future__ import annotations

import pytest
import yaml
from click.testing import CliRunner

from parti_cli.plugin import plugin
from tests.kube.scenarios.clients import outcomes, plain_pod, start_client
from tests.kube.scenarios.objects import FOLDER, notes_claim
from tests.kube.testbed import buildah, layout, programs

pytestmark = pytest.mark.slow_on_kube
IMAGE = "localhost/parti/cart:test"


@pytest.fixture
def cart_image(cluster, images):
    testbed = cluster.nodes()
    buildah.build(
        layout.REPOSITORY, "", IMAGE, layout.REPOSITORY / "tests/kube/app/cart.Dockerfile"
    )
    testbed.load_built((IMAGE,))
    return IMAGE


def cart_cluster(image):
    """Return the example's manifest, with SQLite on a shared volume instead of PostgreSQL."""
    resource = yaml.safe_load((layout.REPOSITORY / "examples/cart/cluster.yaml").read_text())
    pod = resource["spec"]["template"]["spec"]
    worker, web = pod["containers"]
    worker["image"] = web["image"] = image
    worker["env"] = [{"name": "STORE", "value": f"sqlite:///{FOLDER}/carts.db"}]
    worker["volumeMounts"] = [{"name": "notes", "mountPath": FOLDER}]
    pod["volumes"] = [{"name": "notes", "persistentVolumeClaim": {"claimName": "notes"}}]
    return resource


@pytest.mark.timeout(600)
@pytest.mark.usefixtures("installation")
def test_the_cart_rolls_without_a_failed_request(namespace, cart_image, monkeypatch):
    monkeypatch.setenv("PATH", str(programs.programs_folder()), prepend=":")
    where = [f"--kubeconfig={namespace.kubeconfig}", f"--namespace={namespace.namespace}"]

    def roll_out(resource):
        namespace.apply(resource)
        result = CliRunner().invoke(plugin, ["wait", "cart", "--timeout=240s", *where])
        assert result.exit_code == 0, result.output
        pods = namespace.items("pods", "--selector=parti.dev/cluster=cart")
        return {pod["metadata"]["uid"] for pod in pods}

    resource = cart_cluster(cart_image)
    namespace.apply(notes_claim())
    before = roll_out(resource)
    url = f"http://{namespace.json('service', 'cart')['spec']['clusterIP']}:8000"
    start_client(namespace, plain_pod("shopper", cart_image, "tests.kube.app.shopper", url))
    first = outcomes(namespace, "shopper")["ok"]

    resource["spec"]["sidecar"] = {"resources": {"requests": {"cpu": 0.05}}}
    resource["spec"]["service"] = {"labels": {"team": "shop"}, "ipFamilyPolicy": "PreferDualStack"}
    after = roll_out(resource)

    assert (len(after), after & before) == (3, set()), "the wait ended before the roll"
    assert set(counted := outcomes(namespace, "shopper")) == {"ok"}, counted
    assert counted["ok"] > first + 100
    sidecar = namespace.json("pod", "cart-0")["spec"]["initContainers"][0]
    assert sidecar["resources"]["requests"]["cpu"] == "50m"
    service = namespace.json("service", "cart")
    assert service["metadata"]["labels"]["team"] == "shop"
    assert service["spec"]["ipFamilyPolicy"] == "PreferDualStack"
