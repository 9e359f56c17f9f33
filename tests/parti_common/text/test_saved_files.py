"""Files as people and Windows save them give the same result, or an error that names the cause."""

import codecs
import json

import pytest

from parti_cli.commands.items import _read
from parti_cli.errors import CliError
from parti_cli.kube.convert_command import _of_files
from parti_cli.kube.restore import _read_manifest
from parti_sidecar.config.sources import ConfigError, load_config, parse_arguments

SETTINGS = "zone: münchen\njoin:\n  - a:1\n  - b:2\ndata_dir: d\npartitions: 1200\n"
ITEMS = "name,weight\nmünchen,1200\n007,1\n"
MANIFEST = (
    "kind: Deployment\nmetadata:\n  name: a\n  labels: {city: münchen}\nspec:\n  replicas: 1200\n"
)


def settings(path):
    config = load_config(parse_arguments(["--config", str(path)], "0"), {})
    assert config.join == ("a:1", "b:2")
    return config.zone, config.partitions


def items(path):
    first, second = _read(str(path), 1, None)
    assert second.name == "007"
    return first.name, first.weight


def deployment(path):
    [found] = _of_files([str(path)])
    return found["metadata"]["labels"]["city"], found["spec"]["replicas"]


def cluster(path):
    found = _read_manifest(path, "a")
    return found["metadata"]["labels"]["city"], found["spec"]["replicas"]


FILES = {
    "settings": (SETTINGS, settings),
    "items": (ITEMS, items),
    "deployment": (MANIFEST, deployment),
    "cluster": (MANIFEST.replace("Deployment", "PartiCluster"), cluster),
}
YAML = ("settings", "deployment", "cluster")
NOT_UTF_8 = dict.fromkeys(FILES, "UTF-8")


def changed(old, new):
    return lambda text: text.replace(old, new).encode()


# Each form has the cause for the files that are rejected in it. The others must be read correctly.
FORMS = {
    "plain": (str.encode, {}),
    "CRLF": (changed("\n", "\r\n"), {}),
    "CR": (changed("\n", "\r"), {}),
    "Notepad": (lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"), {}),
    "no last line end": (lambda text: text.rstrip().encode(), {}),
    "empty lines": (changed("\n", "\n\n"), {}),
    "trailing spaces": (changed("\n", "  \n"), {}),
    "a comment as title": (lambda text: f"# Tenants, 2026\n\n{text}".encode(), {}),
    "semicolons": (changed(",", ";"), {}),
    "tabs as separators": (changed(",", "\t"), {}),
    "PowerShell": (lambda text: text.replace("\n", "\r\n").encode("utf-16"), {"items": "UTF-8"}),
    "big-endian": (lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"), {"items": "UTF-8"}),
    "UTF-16 without a mark": (lambda text: text.encode("utf-16-le"), NOT_UTF_8),
    "Windows-1252": (lambda text: text.encode("cp1252"), NOT_UTF_8),
    "a workbook": (lambda text: b"PK\x03\x04\x9c" + text.encode(), NOT_UTF_8),
    "a plain title": (
        lambda text: f"Tenants\n{text}".encode(),
        dict.fromkeys(YAML, "line 2"),
    ),
    "a Markdown fence": (
        lambda text: f"```\n{text}```\n".encode(),
        dict.fromkeys(YAML, "'`'") | {"items": "line 1 seems to be HTML, XML or Markdown"},
    ),
    "tabs as indentation": (changed("\n  ", "\n\t"), dict.fromkeys(YAML, r"'\t'")),
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("file", FILES)
def test_a_file_is_read_correctly_or_rejected_with_the_cause(file, form, tmp_path):
    (text, read), (save, causes) = FILES[file], FORMS[form]
    (path := tmp_path / "saved").write_bytes(save(text))
    if file not in causes:
        assert read(path) == ("münchen", 1200)
        return
    with pytest.raises((CliError, ConfigError)) as caught:
        read(path)
    assert causes[file] in str(caught.value)


@pytest.mark.parametrize("number", ["1,200", "1.200", "1 200", "1'200"])
@pytest.mark.parametrize("file", ["settings", "items"])
def test_a_number_with_a_separator_is_rejected(file, number, tmp_path):
    text, read = FILES[file]
    (path := tmp_path / "saved").write_bytes(text.replace("1200", f'"{number}"').encode())
    with pytest.raises((CliError, ConfigError), match=f"whole number.*{number}"):
        read(path)


def test_a_manifest_in_json_may_escape_a_character_as_a_surrogate_pair(tmp_path):
    metadata = {"name": "a", "annotations": {"owner": "\N{ROCKET}"}}
    manifest = {"kind": "PartiCluster", "metadata": metadata, "spec": {}}
    (path := tmp_path / "cluster.json").write_text(json.dumps(manifest))
    assert _read_manifest(path, "a") == manifest
