"""The steps of docs/run/autoscaling.md keep a cluster's size, with kubectl and with Helm."""

import json

import pytest

from tests.kube.operator_objects import ROOT, wait_for_crd
from tests.kube.testbed.commands import run

PODS = 12


@pytest.fixture(scope="module")
def plane(control_plane):
    control_plane.kubectl("create", f"--filename={ROOT / 'manifests/crd.yaml'}")
    wait_for_crd(control_plane.kubectl)
    return control_plane


@pytest.mark.parametrize("server_side", ["false", "true"])
@pytest.mark.parametrize("tool", ["kubectl", "helm"])
def test_a_cluster_is_smaller_only_while_it_is_paused(plane, tmp_path, tool, server_side):
    name, kubectl = f"{tool}-{server_side}", plane.kubectl.within("default")
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    manifest = tmp_path / "templates/cluster.yaml"

    def release(image, **fields):
        """Release a manifest, and return the cluster's replicas and whether it is paused."""
        spec = {"template": {"spec": {"containers": [{"name": "app", "image": image}]}}, **fields}
        kind = {"apiVersion": "parti.dev/v1alpha1", "kind": "PartiCluster"}
        manifest.write_text(json.dumps({**kind, "metadata": {"name": name}, "spec": spec}))
        if tool == "kubectl":
            kubectl("apply", f"--filename={manifest}", f"--server-side={server_side}")
        else:
            flags = [f"--kubeconfig={kubectl.kubeconfig}", f"--server-side={server_side}"]
            run([plane.programs / "helm", "upgrade", "--install", name, tmp_path, *flags])
        found = kubectl.json("particluster", name)["spec"]
        assert found["template"]["spec"]["containers"][0]["image"] == image
        return found["replicas"], found.get("paused", False)

    assert release("app:1", replicas=PODS) == (PODS, False)
    assert release("app:1", paused=True) == (3, True)
    kubectl("scale", f"particluster/{name}", f"--replicas={PODS}")
    assert release("app:1") == (PODS, False)
    kubectl("scale", f"particluster/{name}", f"--replicas={PODS + 1}")  # as an autoscaler does
    assert release("app:2") == (PODS + 1, False)
