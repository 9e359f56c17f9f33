"""Each reader of large YAML uses libyaml, limits the nesting, and shows where an error is."""

import pytest
import yaml

from parti_cli.convert.manifests import read_objects
from parti_cli.errors import CliError
from parti_cli.kube.restore import _read_manifest
from parti_common.text.yaml_loader import DEPTH_MAX, Loader
from parti_common.text.yaml_records import read_yaml_records

CLUSTER = "kind: PartiCluster\nmetadata: {name: a}\nspec: {}\n"


def manifests(text, _path):
    return read_objects(f"{CLUSTER}data: {text}".encode())[0]["data"]


def cluster(text, path):
    path.write_text(f"{CLUSTER}data: {text}", encoding="utf-16")
    return _read_manifest(path, "a")["data"]


def items(text, _path):
    return [*read_yaml_records(f"- a\n- name: b\n  weight: 1\n  data: {text}")][1][1]["data"]


READERS = pytest.mark.parametrize("read", [manifests, cluster, items])


@READERS
def test_the_interpreted_scanner_is_not_used(read, tmp_path, monkeypatch):
    monkeypatch.setattr(yaml.scanner.Scanner, "fetch_more_tokens", pytest.fail)
    assert read("[" + "[1], " * 2 * DEPTH_MAX + "]", tmp_path / "a") == [[1]] * 2 * DEPTH_MAX


@READERS
@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("[" * 100_000, ["nesting", "line 4"]),
        ("\n   " + "- " * 100_000, [f"{DEPTH_MAX} levels", "line 5"]),
        ("[é, *absent]", ["undefined alias", "line 4", "*absent"]),
        ("[é, @b]", ["line 4", "'@'", "[é, @b]"]),
        ('"open', ["quoted", "line 4", '"open']),
        ("a: b", ["mapping values", "line 4", "data: a: b"]),
        ("\x07", ["0x07", "not printable"]),
    ],
    ids=lambda value: ascii(value[:9]),
)
def test_an_error_names_its_cause_and_shows_its_line(read, text, parts, tmp_path):
    with pytest.raises((ValueError, CliError)) as caught:
        read(text, tmp_path / "a")
    assert [part for part in parts if part not in str(caught.value)] == []
    assert len(str(caught.value)) < 400


def test_a_file_that_ends_within_a_character_is_rejected():
    with pytest.raises(ValueError, match="incomplete character"):
        read_objects("kind: é".encode()[:-1])


def test_nesting_is_accepted_up_to_the_limit():
    assert yaml.compose("[" * DEPTH_MAX + "]" * DEPTH_MAX, Loader)
    with pytest.raises(yaml.YAMLError, match="levels"):
        yaml.compose("[" * DEPTH_MAX + "1" + "]" * DEPTH_MAX, Loader)
