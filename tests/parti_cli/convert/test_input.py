"""`kubectl parti convert` reads files as people have them, and a cluster without changing it."""

import json

import pytest
import yaml
from click.testing import CliRunner
from hypothesis import given, settings
from hypothesis import strategies as st

from parti_cli.convert.kube_yaml import dump, load_all
from parti_cli.convert.source import WORKLOADS
from parti_cli.errors import CliError
from parti_cli.kube.kubectl import Kubectl
from parti_cli.plugin import plugin
from tests.parti_cli.convert.deployments import (
    ROUTE,
    STATED,
    app,
    cluster_of,
    deployment,
    run,
    service,
)
from tests.parti_cli.convert.scalars import PLAIN_VALUES

OBJECTS = [service(), deployment(annotations={"note": "Zoë's 🛒\n\tcart: #1\n"})]
YAML = yaml.safe_dump_all(OBJECTS, sort_keys=False, allow_unicode=True)
HELM = "Pulled: a/b:1\nDigest: sha256:0\n---\n# Source: a.yaml\n---\n# Source: b.yaml\n"
LIST = {"apiVersion": "v1", "kind": "List", "items": OBJECTS}
BARE = [{key: value for key, value in each.items() if key != "kind"} for each in OBJECTS]
PATCH = "kind: Deployment\nmetadata: {name: other}\nspec: {replicas: 2}\n"
FORMS = {
    "helm": HELM + YAML + "---\n",
    "list": yaml.safe_dump(LIST, sort_keys=False),
    "typed lists": [
        {"kind": f"{o['kind']}List", "items": [b]} for o, b in zip(OBJECTS, BARE, strict=True)
    ],
    "json with tabs": json.dumps(LIST, indent="\t"),
    "json lines": "\n".join(map(json.dumps, OBJECTS)),
    "windows": YAML.replace("\n", "\r\n").encode("utf-8-sig"),
    "powershell": YAML.replace("\n", "\r\n").encode("utf-16"),
    "json from powershell": json.dumps(LIST, indent=4).encode("utf-16"),
    "with a patch": f"{YAML}---\n{PATCH}",
    "with other kinds": YAML + "---\napiVersion: serving.knative.dev/v1\nkind: Service\n",
}


@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same_result(form):
    result, expected = run(FORMS[form], "orders", ROUTE), run(YAML, ROUTE)
    assert (result.stdout, result.stderr) == (expected.stdout, expected.stderr)
    annotations = cluster_of(result)["spec"]["template"]["metadata"]["annotations"]
    assert annotations == {"note": "Zoë's 🛒\n\tcart: #1\n"}


@pytest.mark.parametrize("kind", [*sorted(WORKLOADS), "CloneSet"])
def test_a_warning_names_each_workload_that_was_passed_over(kind):
    head = {"kind": kind, "spec": {} if kind in WORKLOADS else deployment()["spec"]}
    others = [head | {"metadata": {"name": name, "namespace": "chat"}} for name in "ab"]
    given = yaml.safe_dump_all([*others, *OBJECTS])
    unnamed, named = (run(given, *name, ROUTE, "--namespace=shop") for name in ((), ("orders",)))
    assert cluster_of(unnamed) == cluster_of(named)
    for name in "ab":
        assert f"{kind} {name} (in chat)" in unnamed.stderr
    assert "chat" not in named.stderr


def test_a_refusal_names_the_workloads_that_were_passed_over():
    stopped, rollout = deployment(), {"kind": "Rollout", "metadata": {"name": "chat"}}
    stopped["spec"]["replicas"] = 0
    result = run(yaml.safe_dump_all([stopped, rollout]), ROUTE)
    assert (result.exit_code, "Rollout chat" in result.stderr) == (1, True)


def test_files_and_folders_are_read_together(tmp_path):
    (tmp_path / "base").mkdir()
    (tmp_path / "base" / "README.md").write_text("a: b: c")
    (tmp_path / "base" / "service.json").write_text(json.dumps(OBJECTS[0]))
    (tmp_path / "deployment").write_text(json.dumps(OBJECTS[1]))
    files = ["-f", str(tmp_path / "base"), "-f", str(tmp_path / "deployment")]
    result = CliRunner().invoke(plugin, ["convert", *files, ROUTE, STATED])
    assert result.output == run(YAML, ROUTE).output


def placed(found, namespace):
    return {**found, "metadata": {**found["metadata"], "namespace": namespace}}


def test_a_namespace_chooses_the_deployment_and_its_neighbours():
    objects = [placed(deployment(), "a"), placed(deployment(), "b"), placed(service(), "a")]
    result = run(objects, "deploy/orders", ROUTE, "-n", "b")
    assert cluster_of(result)["metadata"]["namespace"] == "b"
    assert "--patch" not in result.stderr
    assert "--namespace" in run(objects, "orders").stderr


@pytest.mark.parametrize(
    ("given", "options", "cause"),
    [
        ("", (), "no Kubernetes object"),
        ([service()], (), "which has Service"),
        ([deployment(), deployment("carts")], (), "orders, carts: give the name of one"),
        ([deployment(), deployment()], (), "orders 2 times"),
        ([deployment()], ("carts",), "no Deployment carts in the input, only orders"),
        (YAML.replace("---\n", ""), (), "separate objects"),
        ("kind: a\n  name: b\n", (), "line 2"),
        ("kind: Deployment\nspec:\n  replicas: {{ .Values.count }}\n", (), "helm template"),
        ("&a [*a]", (), "neither YAML nor JSON"),
        ("name: Zoë".encode("latin-1"), (), "UTF-8"),
        (YAML + "\xa0\xa0paused: true\n", (), "indent with plain spaces"),
        (PATCH, (), "other is invalid: Object missing required field `template`"),
        (
            [deployment(containers=[app(ports=[{"containerPort": "80"}])])],
            (),
            "ports[0].containerPort",
        ),
        ([deployment(), service(ports=7)], (), "Service orders is invalid"),
        ([deployment(topologySpreadConstraints=[{"labelSelector": "a"}])], (), "label selector a"),
        ([deployment()], ("statefulset/orders",), "name of a Deployment"),
        ([deployment()], ("--port=80",), "add --route"),
        ([deployment()], ("--route=/carts",), "has no key"),
        ([deployment()], (ROUTE, "--container=web"), "no container web"),
    ],
)
def test_bad_input_names_its_cause(given, options, cause):
    result = run(given, *options)
    assert (result.exit_code > 0, result.stdout) == (True, "")
    assert cause in result.stderr


@pytest.mark.parametrize(("text", "value"), PLAIN_VALUES.items())
def test_plain_values_have_the_types_of_kubectl(text, value):
    assert [repr(each) for each in load_all(f"a: {text}")] == [repr({"a": value})]


@pytest.mark.slow
@settings(max_examples=150)
@given(st.sampled_from([*PLAIN_VALUES]) | st.text() | st.text("a \n#:-0.e"), st.text(min_size=1))
def test_any_text_and_any_comment_leave_the_document_unchanged(text, comment):
    document = {"a": text, "b": [{"c": text, "d": {text: text}}], "e": text}
    comments = dict.fromkeys([("a",), ("b",), ("b", 0), ("b", 0, "d"), ("e",)], comment)
    written = dump(document, comments) + "\n"
    assert [*load_all(written)] == [yaml.safe_load(written)] == [document]


@pytest.fixture
def cluster(monkeypatch):
    """The answers of a cluster by kind, where a text is an error. It allows only reads."""
    own, other = placed(deployment(), "shop"), placed(service(), "shop")
    answers = {
        "deployments.apps orders": own,
        "deployments.apps": {"kind": "List", "items": [own]},
        "services": {"kind": "List", "items": [other]},
        "podmonitors.monitoring.coreos.com": "error: the server doesn't have a resource type",
    }

    def text(_kubectl, verb, *arguments):
        assert verb == "get"
        answer = answers.get(" ".join(arguments[:-2]), {"kind": "List", "items": []})
        if isinstance(answer, str):
            raise CliError(answer)
        return json.dumps(answer)

    monkeypatch.setattr(Kubectl, "text", text)
    return answers


def test_the_steps_address_the_cluster_that_was_read(cluster):
    result = CliRunner().invoke(plugin, ["convert", "orders", ROUTE, STATED, "--context=my test"])
    assert result.stdout == run([deployment(), service()], ROUTE, "-n", "shop").stdout
    commands = [line for line in result.stderr.splitlines() if line.startswith("  kubectl")]
    assert [line.endswith("--namespace shop --context 'my test'") for line in commands] == [
        True
    ] * 4
    assert "warning" not in result.stderr


def test_a_scaled_object_is_read_from_the_cluster(cluster):
    spec = {"scaleTargetRef": {"name": "orders"}}
    scaler = {"kind": "ScaledObject", "metadata": {"name": "queue"}, "spec": spec}
    cluster["scaledobjects.keda.sh"] = {"kind": "List", "items": [scaler]}
    assert (
        "ScaledObject queue"
        in CliRunner().invoke(plugin, ["convert", "orders", ROUTE, STATED]).stderr
    )


def test_a_kind_that_cannot_be_read_is_named(cluster):
    cluster["serviceaccounts"] = "Error from server (Forbidden)"
    result = CliRunner().invoke(plugin, ["convert", "orders", ROUTE, STATED])
    assert result.exit_code == 0
    assert "ignores the serviceaccounts: Error from server (Forbidden)" in result.stderr


@pytest.mark.parametrize(
    ("option", "fields"),
    [
        (STATED, {"noStaleState": True}),
        ("--evict-path=/cache/{key}", {"evictPath": "/cache/{key}"}),
        ("--partitions-path=/partitions", {"partitionsPath": "/partitions"}),
    ],
)
def test_the_gateway_gets_the_chosen_way_to_forget(option, fields):
    gateway = cluster_of(run([deployment()], ROUTE, option, forgets=False))["spec"]["gateway"]
    assert {name: gateway[name] for name in gateway.keys() - {"port", "routes"}} == fields


@pytest.mark.parametrize(
    ("options", "named"),
    [((ROUTE,), STATED), ((STATED,), "add --route"), ((ROUTE, "--evict-path=/cache"), "{key}")],
)
def test_a_gateway_needs_a_valid_way_to_forget(options, named):
    result = run([deployment()], *options, forgets=False)
    assert (result.exit_code != 0, result.stdout, named in result.stderr) == (True, "", True)
