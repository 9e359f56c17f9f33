"""The chart's webhook: off unless asked for, and wired to the operator that answers it."""

import helm_python
import pytest

from parti_operator.injection.server import PATH
from parti_operator.kube.api import WEBHOOKS
from parti_operator.names import SEND_TO_ANNOTATION
from parti_operator.process.config import load_config
from tests.charts import chart, crd

ON = chart.MATRIX["injection"]


def test_the_webhook_is_absent_by_default() -> None:
    made = [one for one in chart.rendered({}) if one["kind"] != "CustomResourceDefinition"]
    assert "webhook" not in str(made).lower()


def test_the_webhook_points_to_the_port_of_the_operator() -> None:
    rendered = chart.rendered(ON)
    configuration, container = chart.one(rendered, WEBHOOKS.name), chart.container(rendered)
    config = load_config([], {row["name"]: row.get("value", "") for row in container["env"]})
    assert config.webhook_name == configuration["metadata"]["name"]
    assert configuration["metadata"]["annotations"]["admissions.enforcer/disabled"] == "true"
    called = configuration["webhooks"][0]["clientConfig"]["service"]
    assert called["path"] == PATH
    ports = chart.one(rendered, "Service", called["name"])["spec"]["ports"]
    [name] = [port["targetPort"] for port in ports if port["port"] == called["port"]]
    listening = {port["name"]: port["containerPort"] for port in container["ports"]}
    assert listening[name] == config.webhook_port
    opened = chart.one(rendered, "NetworkPolicy")["spec"]["ingress"]
    assert {"ports": [{"port": name, "protocol": "TCP"}]} in opened
    [rule] = chart.one(rendered, "ClusterRole", config.webhook_name)["rules"]
    assert rule["resourceNames"] == [config.webhook_name]


def test_the_webhook_matches_only_annotated_pods_of_watched_namespaces() -> None:
    [webhook] = chart.one(chart.rendered(ON), WEBHOOKS.name)["webhooks"]
    assert f"'{SEND_TO_ANNOTATION}' in" in webhook["matchConditions"][0]["expression"]
    assert webhook["namespaceSelector"]["matchExpressions"][0]["values"] == ["parti-system"]


def test_the_webhook_is_refused_without_a_ca() -> None:
    with pytest.raises(helm_python.HelmError, match=r"needs rbac\.secrets"):
        chart.rendered({**ON, "rbac": {"secrets": False}})


def test_the_documented_command_enables_the_webhook() -> None:
    page = (crd.ROOT / "docs" / "run/senders.md").read_text(encoding="utf-8")
    path, _, value = page.partition("--set ")[2].split()[0].partition("=")
    section, name = path.split(".")
    assert chart.one(chart.rendered({section: {name: value == "true"}}), WEBHOOKS.name)
