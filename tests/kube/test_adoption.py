"""A restored cluster is adopted where the API server checks owner references, as on OpenShift."""

import json

import pytest
import yaml

from parti_operator.kube.api import PARTI_CLUSTER
from tests.kube.bare_operator import clear, install, leading, path_of
from tests.kube.operator_objects import CHART_NAMESPACE, ROOT, particluster
from tests.kube.testbed.commands import run, wait_for
from tools.render_manifests import CHART

WAIT_S = 90.0
CHILDREN = "statefulsets,secrets,services,configmaps,poddisruptionbudgets"


@pytest.fixture(scope="module")
def shop(control_plane):
    install(control_plane, "shop")
    return control_plane.kubectl.within("shop")


def roles_on_openshift(plane):
    """Return the roles that Helm renders by default where OpenShift's API is served."""
    flags = ["--api-versions=security.openshift.io/v1", "--set=watch.all=true"]
    flags += [f"--namespace={CHART_NAMESPACE}", f"--kubeconfig={plane.kubectl.kubeconfig}"]
    flags += ["--show-only=templates/rbac.yaml"]
    return run([plane.programs / "helm", "template", "parti", CHART, *flags])


def added_roles(_):
    return (ROOT / "manifests" / "openshift.yaml").read_text()


@pytest.mark.parametrize("roles", [roles_on_openshift, added_roles])
def test_the_status_names_the_missing_right_and_with_it_all_is_adopted(control_plane, shop, roles):
    def owners():
        found = shop.items(CHILDREN)
        return {
            (each["kind"], each["metadata"]["name"]): [
                owner["uid"] for owner in each["metadata"].get("ownerReferences", ())
            ]
            for each in found
        }

    def create():
        answer = control_plane.call("POST", path_of(PARTI_CLUSTER, "shop"), particluster(shop))
        return json.loads(answer)["metadata"]["uid"]

    clear(control_plane, "shop")
    shop(
        "delete", "clusterrolebinding", "parti-system-parti-operator-adoption", "--ignore-not-found"
    )
    with leading(control_plane):
        create()
        wait_for(lambda: ("StatefulSet", "orders") in owners(), WAIT_S, "the children")
    restored = set(owners())
    assert "Secret" in {kind for kind, _ in restored}
    for kind, name in restored:
        shop("patch", kind, name, "--type=merge", '--patch={"metadata":{"ownerReferences":null}}')
    shop("delete", "particluster", "orders")
    uid = create()
    restored.remove(("ConfigMap", "orders-sidecar"))  # it has the former cluster's id
    with leading(control_plane):
        status = path_of(PARTI_CLUSTER, "shop", "orders")
        wait_for(lambda: "rbac.deleteToAdopt" in control_plane.call("GET", status), WAIT_S, "why")
        before = control_plane.kubectl.json("clusterrole", "parti-system-parti-operator")
        control_plane.kubectl.apply(*filter(None, yaml.safe_load_all(roles(control_plane))))
        try:
            wait_for(
                lambda: all(owners()[each] == [uid] for each in restored),
                WAIT_S,
                "the adoption",
                seen=lambda: str(owners()),
            )
        finally:
            rules = json.dumps({"rules": before["rules"]})
            shop("patch", "clusterrole", before["metadata"]["name"], "--patch", rules)
