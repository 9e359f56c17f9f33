"""The example's PartiCluster, and the manifests of the gateway's page, against the operator."""

import jsonschema
import pytest
import yaml

from parti_operator.children import children
from parti_operator.spec import parse
from tests.charts import crd
from tests.manual.pages import DOCS, ROOT, blocks
from tests.parti_operator import kubernetes_schemas
from tests.parti_operator.defaults import SIDECAR_IMAGE, with_defaults

ROUTES, OUTSIDE, *EXCERPTS = blocks(DOCS / "build/gateway/index.md", "yaml")
# The reference's last excerpt is for gRPC, and tests/examples/test_quota.py checks it.
EXCERPTS += blocks(DOCS / "reference/gateway.md", "yaml")[:-1]


@pytest.mark.parametrize("excerpt", ["spec: {gateway: {}}", ROUTES, *EXCERPTS])
def test_the_ingress_and_the_route_lead_to_a_port_of_the_service(excerpt):
    resource = yaml.safe_load((ROOT / "examples/docs/cluster.yaml").read_text())
    for field, value in yaml.safe_load(excerpt)["spec"].items():
        resource["spec"][field] = resource["spec"].get(field, {}) | value
    jsonschema.Draft202012Validator(crd.schema()).validate(resource)
    resource["metadata"] |= {"uid": "a-uid", "generation": 1, "namespace": "default"}
    ports = {
        (child["metadata"]["name"], port["port"])
        for child in children(parse(with_defaults(resource), SIDECAR_IMAGE), replicas=3)
        if child["kind"] == "Service"
        for port in child["spec"]["ports"]
    }
    ingress, route = yaml.safe_load_all(OUTSIDE)
    kubernetes_schemas.validate(ingress)
    service = ingress["spec"]["defaultBackend"]["service"]
    (backend,) = route["spec"]["rules"][0]["backendRefs"]
    assert {
        (service["name"], service["port"]["number"]),
        (backend["name"], backend["port"]),
    } <= ports
