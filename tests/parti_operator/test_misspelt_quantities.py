"""An invalid quantity is named with its field, its value and a valid spelling."""

import pytest

from parti_common.kube.quantities import misspelt_quantities


def found(name, value):
    spec = {"sidecar": {"resources": {"limits": {name: value}}}, "labels": {"memory": "1GB"}}
    return list(misspelt_quantities(spec, "spec"))


@pytest.mark.parametrize(
    "value", [1, 0.5, 1e-7, None, "1", ".5", "+1", "1e3", "12E6", "500m", "1k", "1Ki", " 1G "]
)
def test_a_valid_quantity_is_not_named(value):
    assert found("memory", value) == []


@pytest.mark.parametrize(
    ("name", "value", "valid"),
    [
        ("memory", "1GB", "1Gi"),
        ("memory", "512mb", "512Mi"),
        ("memory", "1.5 GiB", "1.5Gi"),
        ("ephemeral-storage", "64K", "64Ki"),
        ("cpu", "500 m", "500m"),
        ("example.com/gpu", "one", "0.5"),
    ],
)
def test_an_invalid_quantity_gets_a_valid_spelling(name, value, valid):
    [text] = found(name, value)
    assert text.startswith(f"spec.sidecar.resources.limits.{name} ")
    assert valid in text
    assert repr(value) in text


def test_a_single_quantity_in_a_list_is_named():
    [text] = misspelt_quantities({"volumes": [{}, {"emptyDir": {"sizeLimit": "2GB"}}]}, "spec")
    assert text.startswith("spec.volumes[1].emptyDir.sizeLimit ")
