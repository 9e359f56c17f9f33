"""The CRD and the operator accept every example in the reference and the guide to pods."""

import re

import jsonschema
import pytest
import yaml

from parti_operator.spec import parse
from tests.charts import crd
from tests.parti_operator.defaults import SIDECAR_IMAGE, particluster


@pytest.mark.parametrize("name", ["reference/particluster.md", "run/pods.md"])
def test_the_examples_are_valid(name: str) -> None:
    page = (crd.ROOT / "docs" / name).read_text(encoding="utf-8")
    blocks = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)
    assert blocks
    for block in blocks:
        resource = particluster(**yaml.safe_load(block)["spec"])
        jsonschema.Draft202012Validator(crd.schema()).validate(resource)
        assert not crd.unknown_fields(resource["spec"], crd.schema()["properties"]["spec"], "spec")
        parse(resource, SIDECAR_IMAGE)
