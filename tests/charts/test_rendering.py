import json
import re
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import helm_python
import pytest
import yaml

from parti_common.version import VERSION
from parti_operator.names import NAME_LABEL, OPERATOR
from parti_operator.process.config import load_config
from tests.charts import chart
from tests.parti_operator.kubernetes_schemas import KUBERNETES, validate
from tests.parti_operator.placement_rules import RULES, check_affinity
from tools import chart_values
from tools.images import image_name
from tools.render_manifests import CHART, Object, is_hook, objects

CHART_VERSION = VERSION.replace(".dev", "-dev")  # Helm takes semantic versions only
# Kinds of the Prometheus operator, which the schemas of Kubernetes do not hold.
_FOREIGN = {"PodMonitor", "PrometheusRule"}
_RESTRICTED_VOLUMES = {"configMap", "emptyDir", "projected", "secret", "persistentVolumeClaim"}

matrix = pytest.mark.parametrize(
    "values", [pytest.param(values, id=name) for name, values in chart.MATRIX.items()]
)


@pytest.mark.slow_cases
@matrix
def test_what_is_rendered_is_valid_for_kubernetes(values: Mapping[str, Any]) -> None:
    rendered = chart.rendered(values)
    assert rendered
    for document in rendered:
        if document["kind"] not in _FOREIGN:
            validate(document)


@pytest.mark.slow_cases
@matrix
def test_the_chart_has_nothing_that_helm_would_warn_of(values: Mapping[str, Any]) -> None:
    report = helm_python.lint(CHART, dict(values), strict=True, kube_version=f"v{KUBERNETES}.0")
    assert report["messages"] == []
    assert report["errors"] == []


@matrix
def test_every_object_is_labelled_and_named_once(values: Mapping[str, Any]) -> None:
    rendered = chart.rendered(values)
    places = [
        (one["kind"], one["metadata"].get("namespace"), one["metadata"]["name"]) for one in rendered
    ]
    assert len(set(places)) == len(places)
    for document in rendered:
        labels = document["metadata"]["labels"]
        assert labels["app.kubernetes.io/instance"] == "parti"
        assert labels["app.kubernetes.io/part-of"] == "parti"
        assert labels["app.kubernetes.io/managed-by"] == "Helm"
        assert is_hook(document) or labels["helm.sh/chart"] == f"parti-{CHART_VERSION}"


@matrix
def test_pods_fit_the_restricted_profile(values: Mapping[str, Any]) -> None:
    rendered = chart.rendered(values)
    pods = [one["spec"] for one in rendered if one["kind"] == "Pod"]
    pods.append(chart.one(rendered, "Deployment")["spec"]["template"]["spec"])
    for pod in pods:
        assert pod["securityContext"]["runAsNonRoot"] is True
        assert pod["securityContext"]["runAsUser"] == 65532
        assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        for volume in pod.get("volumes", []):
            assert set(volume) - {"name"} <= _RESTRICTED_VOLUMES
        for container in pod["containers"]:
            assert container["securityContext"] == {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            }
            assert container["resources"]["requests"]
            assert container["resources"]["limits"]["memory"]


@matrix
def test_the_operator_has_temporary_files_but_blocks_no_drain(values: Mapping[str, Any]) -> None:
    rendered = chart.rendered(values)
    pod = chart.one(rendered, "Deployment")["spec"]["template"]["spec"]
    assert [volume for volume in pod.get("volumes", []) if "emptyDir" in volume] == []
    assert _environment(rendered)["TMPDIR"] == "/dev/shm"


@matrix
def test_selectors_find_the_operators_pods_only(values: Mapping[str, Any]) -> None:
    rendered = chart.rendered(values)
    deployment = chart.one(rendered, "Deployment")["spec"]
    labels = deployment["template"]["metadata"]["labels"]
    selectors = [deployment["selector"]["matchLabels"]]
    selectors.append(chart.one(rendered, "Service")["spec"]["selector"])
    selectors += [
        one["spec"]["selector"]["matchLabels"]
        for one in rendered
        if one["kind"] in {"PodDisruptionBudget", "PodMonitor"}
    ]
    selectors += [
        one["spec"]["podSelector"]["matchLabels"]
        for one in rendered
        if one["kind"] == "NetworkPolicy"
    ]
    for selector in selectors:
        assert selector.items() <= labels.items()
    for pod in (one for one in rendered if one["kind"] == "Pod"):
        assert not selectors[0].items() <= pod["metadata"]["labels"].items()
    # NetworkPolicies of PartiClusters let the operator in by this label.
    assert labels[NAME_LABEL] == OPERATOR


def _environment(rendered: list[Object]) -> dict[str, str]:
    """The operator's variables as the kubelet would set them."""
    fields = {"metadata.name": "parti-operator-0", "metadata.namespace": "parti-system"}
    return {
        row["name"]: row["value"]
        if "value" in row
        else fields[row["valueFrom"]["fieldRef"]["fieldPath"]]
        for row in chart.container(rendered)["env"]
    }


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("values", "namespaces"),
    [
        ({}, ("parti-system",)),
        ({"watch": {"namespaces": ["shop", "stock"]}}, ("shop", "stock")),
        ({"watch": {"all": True}}, ()),
        ({"watch": {"nodes": True}}, ("parti-system",)),
    ],
)
def test_the_operator_understands_its_settings(
    values: Mapping[str, Any], namespaces: tuple[str, ...]
) -> None:
    # All these values differ from the operator's defaults.
    unusual = {
        "log": {"level": "warning", "format": "human"},
        "sidecarImage": {"tag": "9.9.9"},
        "fullnameOverride": "sharding",
        "rolls": {"max": 3},
    }
    rendered = chart.rendered({**values, **unusual})
    environment = _environment(rendered)
    config = load_config([], environment)
    assert config.namespaces == namespaces
    assert config.reads_nodes == bool({"all", "nodes"} & values.get("watch", {}).keys())
    assert (config.namespace, config.pod_name) == ("parti-system", "parti-operator-0")
    assert config.sidecar_image == "ghcr.io/parti-dev/parti-sidecar:9.9.9"
    assert config.lease_name == chart.one(rendered, "Deployment")["metadata"]["name"]
    assert (config.log_level, config.log_format) == ("warning", "human")
    assert config.rolls_max == 3
    [port] = chart.container(rendered)["ports"]
    assert (config.http_host, config.http_port) == ("0.0.0.0", port["containerPort"])
    del environment["TMPDIR"]  # Python reads it
    for name, value in environment.items():
        assert load_config([], {name: value}) != load_config([], {}), f"nobody reads {name}"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["2024", "on"])
def test_a_namespace_whose_name_looks_like_a_value_of_yaml_stays_a_text(name: str) -> None:
    for values in ({}, {"watch": {"namespaces": [name]}}, chart.EVERYTHING):
        rendered = objects(values, namespace=name)
        assert {one["metadata"].get("namespace", name) for one in rendered} == {name}
        for document in rendered:
            if document["kind"] not in _FOREIGN:
                validate(document)
        config = load_config([], _environment(rendered))
        assert config.namespaces in ((name,), ())


def test_values_appear_in_the_rendered_objects() -> None:
    rendered = chart.rendered(chart.EVERYTHING)
    deployment = chart.one(rendered, "Deployment")["spec"]
    pod = deployment["template"]["spec"]
    container = chart.container(rendered)
    assert deployment["replicas"] == 3
    assert container["image"] == "ghcr.io/parti-dev/parti-operator:1.2.3"
    assert container["imagePullPolicy"] == "Always"
    assert _environment_value(container, "PARTI_OPERATOR_SIDECAR_IMAGE") == (
        "example/sidecar@sha256:" + "0" * 64
    )
    assert {row["name"] for row in container["env"]} >= {"HTTPS_PROXY", "ZONE"}
    for field in ("affinity", "nodeSelector", "tolerations", "topologySpreadConstraints"):
        assert pod[field] == chart.EVERYTHING[field]
    assert pod["priorityClassName"] == "high"
    assert pod["imagePullSecrets"] == [{"name": "registry"}]
    assert container["resources"]["limits"] == {"cpu": 2, "memory": "1Gi"}
    assert deployment["template"]["metadata"]["labels"]["team"] == "orders"
    assert chart.one(rendered, "PodMonitor")["metadata"]["labels"]["release"] == "prometheus"
    ingress = chart.one(rendered, "NetworkPolicy")["spec"]["ingress"][0]["from"]
    assert len(ingress) == 2


def _environment_value(container: Object, name: str) -> str:
    [value] = [row["value"] for row in container["env"] if row["name"] == name]
    return str(value)


def test_two_releases_share_no_cluster_scoped_object() -> None:
    def places(namespace: str) -> set[tuple[str, str]]:
        values = {"crds": {"install": False}, "watch": {"all": True}}
        rendered = objects(values, namespace=namespace)
        return {
            (one["kind"], one["metadata"]["name"])
            for one in rendered
            if "namespace" not in one["metadata"]
        }

    assert places("a")
    assert places("a") & places("b") == set()


def test_only_the_crd_is_kept_on_uninstall() -> None:
    kept = [
        one["kind"] for one in chart.rendered({}) if "helm.sh/resource-policy" in _annotations(one)
    ]
    assert kept == ["CustomResourceDefinition"]
    freed = chart.rendered({"crds": {"keep": False}})
    assert not any("helm.sh/resource-policy" in _annotations(one) for one in freed)
    without = chart.rendered({"crds": {"install": False}})
    assert not any(one["kind"] == "CustomResourceDefinition" for one in without)


def _annotations(document: Object) -> Mapping[str, str]:
    found: Mapping[str, str] = document["metadata"].get("annotations", {})
    return found


def test_labels_of_pod_monitors_reach_the_operator() -> None:
    labels = {"release": "prometheus"}
    values = {"monitoring": {"podMonitor": {"labels": labels}}}
    variables = {row["name"]: row.get("value") for row in _variables(values)}
    config = load_config([], {name: str(value) for name, value in variables.items() if value})
    assert dict(config.pod_monitor_labels) == labels
    assert not any("POD_MONITOR" in row["name"] for row in _variables({}))


def _variables(values: Mapping[str, Any]) -> list[dict[str, Any]]:
    variables: list[dict[str, Any]] = chart.container(chart.rendered(values))["env"]
    return variables


@pytest.mark.parametrize("enabled", [True, False])
def test_a_parent_chart_switches_it_on_and_off(tmp_path: Path, *, enabled: bool) -> None:
    dependency = {"name": "parti", "version": CHART_VERSION, "condition": "parti.enabled"}
    about = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(about), encoding="utf-8")
    shutil.copytree(CHART, tmp_path / "charts" / "parti")
    with helm_python.Chart.load(tmp_path) as parent:
        rendered = parent.render({"parti": {"enabled": enabled}}, name="shop", namespace="shop")
    deployments = [text for text in rendered.values() if "kind: Deployment" in text]
    assert len(deployments) == enabled


def test_a_single_replica_has_no_budget() -> None:
    kinds = [one["kind"] for one in chart.rendered({"replicas": 1})]
    assert "PodDisruptionBudget" not in kinds


@pytest.mark.parametrize(
    ("values", "complaint"),
    [
        ({"replica": 3}, "replica"),
        ({"replicas": 0}, "minimum"),
        ({"replicas": "two"}, "replicas"),
        ({"image": {"digest": "abc"}}, "digest"),
        ({"image": {"pullPolicy": "Sometimes"}}, "pullPolicy"),
        ({"image": {"name": "x"}}, "name"),
        ({"watch": {"all": True, "namespaces": ["shop"]}}, "namespaces"),
        ({"watch": {"namespaces": ["Not A Name"]}}, "namespaces"),
        ({"log": {"level": "loud"}}, "level"),
        ({"extraEnv": [{"value": "x"}]}, "name"),
        ({"serviceAccount": {"create": False}}, "serviceAccount"),
        ({"monitoring": {"podMonitor": {"interval": "soon"}}}, "interval"),
        ({"monitoring": {"dashboard": {}}}, "dashboard"),
        ({"podLabels": {"a": 1}}, "podLabels"),
        ({"fullnameOverride": "UPPER"}, "fullnameOverride"),
    ],
)
def test_wrong_values_are_refused_with_their_name(
    values: Mapping[str, Any], complaint: str
) -> None:
    with pytest.raises(helm_python.HelmError, match=complaint):
        chart.rendered(values)


@pytest.mark.parametrize(
    ("values", "warning"),
    [
        ({"replicas": 1}, "replicas is 1"),
        ({"crds": {"keep": False}}, "crds.keep is false"),
        ({"crds": {"install": False}}, "crds.install is false"),
        ({"rbac": {"create": False}}, "rbac.create is false"),
        ({}, "without watch.nodes"),
        ({"monitoring": {"prometheusRule": {"enabled": True}}}, "podMonitor.enabled is false"),
    ],
)
def test_notes_warn_of_what_is_risky(values: Mapping[str, Any], warning: str) -> None:
    assert warning in _notes(values)


def test_notes_name_the_next_commands_and_give_no_needless_warning() -> None:
    notes = _notes({"watch": {"all": True}})
    assert "WARNING" not in notes
    assert "kubectl --namespace parti-system rollout status deployment/parti-operator" in notes
    [example] = re.findall(r"<<EOF\n(.*?)\nEOF\n", notes, re.DOTALL)
    assert yaml.safe_load(example)["kind"] == "PartiCluster"
    assert "runAsNonRoot: false" in notes


@pytest.mark.parametrize(
    ("sidecar", "example"),
    [
        ({}, image_name("example")),
        ({"repository": "host:5/shop/parti-sidecar", "tag": "7"}, "host:5/shop/parti-example:7"),
        (
            {"repository": "host/parti-sidecar/parti-sidecar"},
            image_name("example", "host/parti-sidecar"),
        ),
        ({"repository": "host/renamed"}, "YOUR_IMAGE"),
    ],
)
def test_notes_name_the_example_image_that_is_built_with_the_sidecars(
    sidecar: Mapping[str, str], example: str
) -> None:
    [manifest] = re.findall(r"<<EOF\n(.*?)\nEOF\n", _notes({"sidecarImage": sidecar}), re.DOTALL)
    [container] = yaml.safe_load(manifest)["spec"]["template"]["spec"]["containers"]
    assert container["image"] == example


def _notes(values: Mapping[str, Any]) -> str:
    with helm_python.Chart.load(CHART) as loaded:
        rendered = loaded.render(dict(values), name="parti", namespace="parti-system")
    notes: str = rendered["parti/templates/NOTES.txt"]
    return notes


def test_every_value_is_described_and_bounded() -> None:
    values = chart_values.described((CHART / "values.yaml").read_text(encoding="utf-8"))
    schema = json.loads((CHART / "values.schema.json").read_text(encoding="utf-8"))
    assert len(values) > 40
    for value in values:
        assert value.about.endswith("."), value.path
        place = schema
        for name in value.path.split("."):
            assert place["additionalProperties"] is False, value.path
            place = place["properties"][name]


def test_values_are_read_with_the_comments_above_them() -> None:
    text = "# -- How many.\nreplicas: 2\nimage:\n  # -- Which.\n  tag: ''\n  digest: x\n"
    assert chart_values.described(text) == [
        chart_values.Value("replicas", 2, "How many."),
        chart_values.Value("image.tag", "", "Which."),
        chart_values.Value("image.digest", "x", ""),
    ]


def test_rendering_the_readme_replaces_only_the_table() -> None:
    page = f"before\n{chart_values.BEGIN}old\n{chart_values.END}after\n"
    made = chart_values.with_table(page, [chart_values.Value("a.b", {"x": 1}, "Why.")])
    assert "old" not in made
    assert '| `a.b` | `{"x": 1}` | Why. |\n' in made
    assert made.startswith("before\n")
    assert made.endswith("after\n")
    assert chart_values.with_table(made, [chart_values.Value("a.b", {"x": 1}, "Why.")]) == made


def test_the_chart_installs_the_images_of_its_own_version() -> None:
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == VERSION


def test_the_chart_can_be_packaged(tmp_path: Path) -> None:
    copy = tmp_path / "parti"
    shutil.copytree(CHART, copy)
    archive = helm_python.package(copy, destination=tmp_path)
    with helm_python.Chart.load(archive) as loaded:
        assert (loaded.name, loaded.version) == ("parti", CHART_VERSION)
        assert len(loaded.templates) > 10


@pytest.mark.slow
def test_a_section_that_is_null_is_left_out_or_refused_with_its_name() -> None:
    refusals = {}
    for section, value in yaml.safe_load((CHART / "values.yaml").read_text()).items():
        if not (value and isinstance(value, dict)):
            continue
        try:
            chart.rendered({section: None})
        except helm_python.HelmError as error:
            refusals[section] = str(error)
    unclear = [name for name, text in refusals.items() if "nil pointer" in text or name not in text]
    assert not unclear, " ".join(unclear)
    assert not refusals.keys() & {"rolls", "injection", "resources", "podSecurityContext"}


@pytest.mark.slow
@pytest.mark.parametrize(("rules", "is_added"), RULES)
def test_the_operators_pods_avoid_each_other_unless_the_user_has_rules(rules, is_added) -> None:
    template = chart.one(chart.rendered(rules), "Deployment")["spec"]["template"]
    check_affinity(template, rules, is_added=is_added)


def test_common_labels_reach_every_object_but_no_pod_template_or_selector() -> None:
    given = {"team": "shop", "billed": "true", "app.kubernetes.io/name": "mine"}
    plain, labelled = (
        chart.rendered({**chart.EVERYTHING, "commonLabels": labels}) for labels in ({}, given)
    )
    for before, after in zip(plain, labelled, strict=True):
        labels = {**given, **before["metadata"]["labels"]}
        assert after == {**before, "metadata": {**before["metadata"], "labels": labels}}


def test_labels_for_one_object_win_over_common_ones() -> None:
    monitor = {"podMonitor": {"enabled": True, "labels": {"team": "metrics"}}}
    made = chart.rendered({"commonLabels": {"team": "shop"}, "monitoring": monitor})
    teams = {one["kind"]: one["metadata"]["labels"]["team"] for one in made}
    assert (teams.pop("PodMonitor"), set(teams.values())) == ("metrics", {"shop"})
