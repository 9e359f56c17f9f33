"""The egress policy and the tested versions of docs/run/platforms.md agree with the code.

`tests/parti_operator/injection/test_meshes.py` runs the page's blocks on meshes.
"""

import re

import kubernetes_validate
import pytest
import yaml

from parti_operator.children import network_policy
from tests.kube.testbed.layout import KUBERNETES_VERSION
from tests.manual.pages import ROOT, fenced
from tests.parti_operator.defaults import cluster_spec
from tests.programs import NEWEST_POSTGRES, PROGRAMS


@pytest.mark.slow
def test_the_egress_policy_opens_every_port_between_members():
    (_, code), *_ = fenced((ROOT / "docs/run/platforms.md").read_text("utf-8"))
    shown = yaml.safe_load(code)
    kubernetes_validate.validate(shown, "1.34", strict=True)
    cluster = cluster_spec(gateway={"port": 8080, "routes": [{"path": "/{key}"}]})
    own, [egress] = network_policy(cluster)["spec"], shown["spec"]["egress"]
    needed = {port["port"] for rule in own["ingress"] if "from" in rule for port in rule["ports"]}
    assert {port["port"] for port in egress["ports"]} == needed
    assert egress["to"] == [{"podSelector": own["podSelector"]}]


@pytest.mark.parametrize(
    ("server", "version"),
    [
        ("Kubernetes", KUBERNETES_VERSION),
        ("PostgreSQL", NEWEST_POSTGRES.partition(".")[0]),
        ("NATS", PROGRAMS["nats-server"].version),
        ("NATS", PROGRAMS["old-nats-server"].version),
        ("Apache Kafka", PROGRAMS["kafka"].version),
        ("SeaweedFS", PROGRAMS["weed"].version),
        ("Azurite", PROGRAMS["azurite"].version),
        ("Traefik", PROGRAMS["traefik"].version),
    ],
)
def test_the_tested_versions_include_those_that_the_tests_pin(server, version):
    page = (ROOT / "docs/run/platforms.md").read_text("utf-8")
    [listed] = re.findall(rf"^\| {server} \| (.*?) \|", page, re.MULTILINE)
    assert ".".join(version.lstrip("v").split(".")[:2]) in re.findall(r"\d+(?:\.\d+)?", listed)
