"""Every child gets what the spec says, even where a real API server keeps or refuses fields."""

import json

import pytest

from tests.kube.bare_operator import clear, install, leading
from tests.kube.operator_objects import particluster
from tests.kube.testbed.commands import wait_for

pytestmark = pytest.mark.slow_on_kube
WAIT_S = 60.0
APP = {
    "name": "app",
    "env": [{"name": "PASSWORD", "value": "old"}],
    "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
}


@pytest.fixture(scope="module")
def shop(control_plane):
    install(control_plane, "shop")
    with leading(control_plane):
        yield control_plane.kubectl.within("shop")
    clear(control_plane, "shop")


def release(shop, image, **fields):
    """Apply a template, and return the StatefulSet's once it has the image."""

    def pod():
        found = (each["spec"]["template"]["spec"] for each in shop.items("statefulsets"))
        return next((each for each in found if each["containers"][0]["image"] == image), None)

    template = {"spec": {"containers": [{**APP, "image": image}], **fields}}
    shop.apply(particluster(shop, template=template))
    wait_for(pod, WAIT_S, f"the image {image}")
    return pod()


@pytest.mark.parametrize("field", ["serviceAccountName", "serviceAccount"])
def test_a_removed_service_account_is_no_longer_used(shop, field):
    assert release(shop, "shop:1", **{field: "deployer"})["serviceAccountName"] == "deployer"
    assert release(shop, "shop:2", **{field: "reader"})["serviceAccountName"] == "reader"
    assert not release(shop, "shop:3").keys() & {"serviceAccountName", "serviceAccount"}


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("readinessProbe", {"tcpSocket": {"port": 8080}}),
        ("env", [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "a", "key": "b"}}}]),
    ],
)
def test_an_edit_that_excludes_a_field_of_the_spec_blocks_no_release(shop, field, value):
    before = release(shop, "shop:4")["containers"][0][field]
    edit = [{"op": "replace", "path": f"/spec/template/spec/containers/0/{field}", "value": value}]
    shop("patch", "statefulset", "orders", "--type=json", f"--patch={json.dumps(edit)}")
    assert release(shop, "shop:5")["containers"][0][field] == before
