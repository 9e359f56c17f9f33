"""Deployments for the tests of `kubectl parti convert`, and the pod that the operator builds."""

import json
import os
from pathlib import Path

import yaml
from click.testing import CliRunner

from parti_cli.plugin import plugin
from parti_operator.children import pod_template
from parti_operator.spec import parse
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults
from tests.support.layout import ROOT
from tests.support.optional import cannot

ROUTE = "--route=/carts/{key}"
STATED = "--no-stale-state"
_PUBLIC = Path(os.environ.get("PARTI_DEPLOYMENTS", ROOT / "../shared/deployments"))


def public_deployments():
    """Return the Deployments of other projects, or skip the test."""
    file = _PUBLIC / "deployments.jsonl"
    if not file.is_file():
        text = f"no public Deployments at {_PUBLIC} (set PARTI_DEPLOYMENTS)"
        cannot(text, demanded_by="PARTI_PUBLIC_DATA_REQUIRED")
    return [json.loads(line)["deployment"] for line in file.read_text("utf-8").splitlines()]


def app(**fields):
    return {"name": "app", "image": "orders:1", "ports": [{"containerPort": 8080}], **fields}


def deployment(name="orders", labels=None, annotations=None, spec=None, **pod):
    labels = labels or {"app": "orders"}
    template = {
        "metadata": {"labels": labels, "annotations": annotations},
        "spec": {"containers": [app()], **pod},
    }
    own = {"replicas": 3, "selector": {"matchLabels": dict([*labels.items()][:1])}}
    return thing("Deployment", name, {**own, "template": template, **(spec or {})})


def service(name="orders", **spec):
    ports = [{"port": 80, "targetPort": 8080}]
    return thing("Service", name, {"selector": {"app": "orders"}, "ports": ports, **spec})


def thing(kind, name, spec=None, **fields):
    version = "apps/v1" if kind == "Deployment" else "v1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec, **fields}


def run(given, *options, forgets=True):
    """Run the command with a text, or with a list of objects, on its standard input."""
    text = json.dumps(given) if isinstance(given, list) else given
    stated = [STATED] if forgets and any(each.startswith("--route") for each in options) else []
    arguments = ["convert", "-f", "-", *options, *stated]
    return CliRunner().invoke(plugin, arguments, input=text, catch_exceptions=False)


def cluster_of(result):
    assert result.exit_code == 0, result.stderr
    return yaml.load(result.stdout, yaml.CSafeLoader)


def with_remedies(given, *options):
    """Convert a Deployment, and give the options that the command asks for."""
    result = run([given], *options)
    containers = given["spec"]["template"]["spec"]["containers"]
    if "name it with --port" in result.stderr:
        ports = (port["containerPort"] for each in containers for port in each.get("ports") or ())
        return with_remedies(given, *options, f"--port={next(ports, 8080)}")
    if "with --container" in result.stderr:
        return with_remedies(given, *options, f"--container={containers[0]['name']}")
    return result


def parsed(cluster):
    """Return the spec as the operator reads it. Raises InvalidSpecError."""
    metadata = {"namespace": "shop", **cluster["metadata"], "uid": "1", "generation": 1}
    return parse(with_defaults({**cluster, "metadata": metadata}), SIDECAR_IMAGE)


def operators_template(cluster):
    spec = parsed(cluster)
    return pod_template(spec, "", "tls")
