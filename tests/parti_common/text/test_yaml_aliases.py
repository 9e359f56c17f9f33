"""Each reader of users' YAML expands aliases, up to a limit."""

import pytest

from parti_cli.convert.manifests import read_objects
from parti_cli.errors import CliError
from parti_cli.kube.restore import _read_manifest
from parti_common.text.yaml_records import read_yaml_records

CLUSTER = "{kind: PartiCluster, metadata: {name: a}, spec: %s}"


def nested(form, levels):
    inner = (f"a{n + 1}: &a{n + 1} " + form % ", ".join([f"*a{n}"] * 9) for n in range(levels))
    return "{a0: &a0 {x: 1}, " + ", ".join(inner) + "}"


def converted(text, _path):
    return read_objects((CLUSTER % text).encode())[0]["spec"]


def item(text, _path):
    [(_, fields)] = read_yaml_records(f"- {{name: a, data: {text}}}")
    return fields["data"]


def restored(text, path):
    path.write_text(CLUSTER % text)
    return _read_manifest(path, "a")["spec"]


@pytest.mark.parametrize("read", [converted, item, restored])
@pytest.mark.parametrize(("form", "value"), [("[%s]", [{"x": 1}] * 9), ("{<<: [%s]}", {"x": 1})])
def test_aliases_expand_up_to_the_limit(read, form, value, tmp_path):
    assert read(nested(form, 3), tmp_path / "a.yaml")["a1"] == value
    with pytest.raises((ValueError, CliError), match=r"line 1 .* 3 MiB"):
        read(nested(form, 6), tmp_path / "a.yaml")


def test_any_number_of_items_may_share_their_data():
    text = f"- {{name: a, data: &d {'x' * 10_000}}}\n" + "- {name: b, data: *d}\n" * 400
    assert len(list(read_yaml_records(text))) == 401


@pytest.mark.slow
def test_a_large_document_may_repeat_a_multiple_of_its_size(tmp_path):
    start = f"[&certificates {'x' * 200_000}"
    assert len(converted(start + ", *certificates" * 32 + "]", tmp_path / "a.yaml")) == 33
    with pytest.raises((ValueError, CliError), match="aliases"):
        converted(start + ", *certificates" * 33 + "]", tmp_path / "a.yaml")
