"""The real `kubectl kustomize` renders overlays on `manifests`. No cluster is needed."""

import shutil
from pathlib import Path

import pytest
import yaml

from parti_operator.process.config import load_config
from tests.charts.rights import rights_of
from tests.kube.clusters import cannot
from tests.kube.scenarios.console import section
from tests.kube.testbed import host, programs
from tests.kube.testbed.kubectl import Kubectl
from tests.manual.pages import fenced
from tools.render_manifests import ROOT

PAGE = (ROOT / "docs" / "run/kubernetes.md").read_text(encoding="utf-8")
OVERLAY, NAMESPACED, BINDING = (
    yaml.safe_load(code) for kind, code in fenced(section(PAGE, "Kustomize")) if kind == "yaml"
)
CLUSTER = """
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata: {name: orders}
spec:
  tls: {secretName: database}
  entities: {store: {secretKeyRef: {name: database, key: url}}}
  sidecar:
    image: ghcr.io/parti-dev/parti-sidecar:1
    env:
      - {name: A, valueFrom: {secretKeyRef: {name: database, key: url}}}
  template:
    spec:
      topologySpreadConstraints: [{labelSelector: {matchLabels: {parti.dev/cluster: orders}}}]
      imagePullSecrets: [{name: database}]
      volumes: [{name: files, secret: {secretName: database}}]
      containers:
        - name: app
          image: example/app:1
          envFrom: [{secretRef: {name: database}}]
          env:
            - {name: URL, valueFrom: {secretKeyRef: {name: database, key: url}}}
        - {name: helper, image: "example/helper:1"}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {parti.dev/cluster: orders}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: shop}
spec: {podSelector: {matchLabels: {parti.dev/cluster: orders}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    metadata: {annotations: {parti.dev/send-to: orders}}
    spec:
      containers:
        - {name: app, image: "redis:7", env: [{name: HOST, value: redis}]}
        - {name: helper, image: "example/helper:1"}
"""
COMPONENT = {"resources": ["orders.yaml"], "components": ["parti/manifests/kustomize"]}
ADDED = {"name": "ADDED", "value": "1"}


def patch(api_version: str, kind: str, name: str, **spec: object) -> dict[str, str]:
    """Return a patch that adds a variable to the container `app`."""
    template = {"spec": {"containers": [{"name": "app", "env": [ADDED]}]}}
    head = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}}
    return {"patch": yaml.safe_dump({**head, "spec": {"template": template, **spec}})}


@pytest.fixture(scope="module", params=["with the operator", "the component alone"])
def built(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> dict:
    """The objects of the overlay in docs/run/kubernetes.md with some patches, by their names."""
    overlay = OVERLAY | {
        "images": [*OVERLAY["images"], {"name": "redis", "newTag": "8"}],
        "replicas": [{"name": "orders", "count": 5}],
        "patches": [
            patch("parti.dev/v1alpha1", "PartiCluster", "orders", sidecar={"env": [ADDED]}),
            patch("apps/v1", "Deployment", "web"),
        ],
    }
    if request.param == "the component alone":
        overlay |= COMPONENT
    return build(tmp_path_factory.mktemp("overlay"), overlay)


def build(folder: Path, overlay: dict) -> dict:
    if not programs.are_built() and (reason := host.obstacle()):
        cannot(reason)
    shutil.copytree(ROOT / "manifests", folder / "parti" / "manifests")
    texts = {"kustomization.yaml": yaml.safe_dump(overlay), "orders.yaml": CLUSTER, "config": ""}
    texts["binding.yaml"] = yaml.safe_dump(BINDING)
    for name, text in (texts | {"database.env": "url=postgresql://db\n"}).items():
        (folder / name).write_text(text, encoding="utf-8")
    output = kubectl_without_a_cluster(folder / "config")("kustomize", str(folder))
    documents = yaml.load_all(output, yaml.CSafeLoader)
    return {(each["kind"], each["metadata"]["name"]): each for each in documents}


def kubectl_without_a_cluster(empty_kubeconfig: Path) -> Kubectl:
    return Kubectl(str(programs.build() / "kubectl"), empty_kubeconfig)


def containers(built: dict, kind: str, name: str) -> list[dict]:
    return built[kind, name]["spec"]["template"]["spec"]["containers"]


@pytest.mark.parametrize("built", ["with the operator"], indirect=True)
def test_the_operator_and_its_default_sidecar_come_from_the_private_registry(built: dict) -> None:
    template = built["Deployment", "parti-operator"]["spec"]["template"]
    [container] = template["spec"]["containers"]
    [variable] = (row for row in container["env"] if row["name"].endswith("_SIDECAR_IMAGE"))
    key = variable["valueFrom"]["fieldRef"]["fieldPath"].split("'")[1]
    assert "value" not in variable
    assert template["metadata"]["annotations"][key].startswith(
        "registry.example.com/parti-sidecar:"
    )
    assert "ghcr.io" not in str(template)
    assert len(container["env"]) > 1


@pytest.mark.parametrize("reads_nodes", [True, False])
def test_a_namespaced_operator_reads_at_most_nodes_and_volumes_elsewhere(tmp_path, reads_nodes):
    built = build(
        tmp_path, NAMESPACED | {"components": NAMESPACED["components"][: 1 + reads_nodes]}
    )
    bindings = (one for (kind, _), one in built.items() if kind == "ClusterRoleBinding")
    roles = (built["ClusterRole", one["roleRef"]["name"]] for one in bindings if one["subjects"])
    resources = {resource for role in roles for _, resource, _ in rights_of(role["rules"])}
    assert resources == ({"nodes", "persistentvolumes"} if reads_nodes else set())
    [container] = containers(built, "Deployment", "parti-operator")
    config = load_config([], {row["name"]: row.get("value", "") for row in container["env"]})
    assert (config.namespaces, config.reads_nodes) == (("shop",), reads_nodes)
    granted = rights_of(built["ClusterRole", BINDING["roleRef"]["name"]]["rules"])
    assert ("", "pods/eviction", "create") in granted
    assert all(("ServiceAccount", subject["name"]) in built for subject in BINDING["subjects"])


def test_images_reaches_a_pinned_sidecar_and_no_unrelated_variable(built: dict) -> None:
    sidecar = built["PartiCluster", "orders"]["spec"]["sidecar"]
    assert sidecar["image"] == "registry.example.com/parti-sidecar:1"
    app, _helper = containers(built, "Deployment", "web")
    assert app["image"] == "redis:8"
    assert {"name": "HOST", "value": "redis"} in app["env"]


def test_every_reference_gets_the_name_of_the_generated_secret(built: dict) -> None:
    [generated] = (name for kind, name in built if kind == "Secret")
    assert generated.startswith("database-")
    assert str(built["PartiCluster", "orders"]).count(generated) == CLUSTER.count("database")


@pytest.mark.parametrize(("kind", "name"), [("PartiCluster", "orders"), ("Deployment", "web")])
def test_a_patch_of_one_container_keeps_the_lists(built: dict, kind: str, name: str) -> None:
    app, helper = containers(built, kind, name)
    assert (helper["image"], len(app["env"])) == ("example/helper:1", 2)
    assert ADDED in app["env"]


def test_the_clusters_own_lists_are_merged_and_its_replicas_are_set(built: dict) -> None:
    spec = built["PartiCluster", "orders"]["spec"]
    assert ({row["name"] for row in spec["sidecar"]["env"]}, spec["replicas"]) == (
        {"A", "ADDED"},
        5,
    )


@pytest.mark.parametrize("base", [COMPONENT, {"resources": OVERLAY["resources"]}])
def test_a_prefix_reaches_senders_and_pods_get_what_those_of_a_deployment_get(tmp_path, base):
    overlay = {
        "namePrefix": "test-",
        "commonLabels": {"common": "a"},
        "commonAnnotations": {"team": "a"},
        "labels": [
            {"pairs": {"selected": "a"}, "includeSelectors": True},
            {"pairs": {"templated": "a"}, "includeTemplates": True},
            {"pairs": {"outside": "a"}},
        ],
    }
    built = build(tmp_path, base | overlay)
    keys = (("PartiCluster", "test-orders"), ("Deployment", "test-web"))
    members, senders = (built[key]["spec"]["template"]["metadata"] for key in keys)
    assert senders["annotations"].pop("parti.dev/send-to") == "test-orders"
    assert members == senders
    assert set(members["labels"]) == {"common", "selected", "templated"}


def test_a_prefix_reaches_the_selectors_of_the_clusters_pods(tmp_path):
    built = str(build(tmp_path, COMPONENT | {"namePrefix": "test-"}))
    assert built.count("'parti.dev/cluster': 'test-orders'") == CLUSTER.count("parti.dev/cluster")
