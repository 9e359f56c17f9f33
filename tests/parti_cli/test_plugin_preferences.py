"""A user's kuberc does not change the plugin's calls of kubectl, but its policy still applies."""

from __future__ import annotations

import json
import sys

import pytest
import yaml

from parti_cli.kube.kubectl import Kubectl
from tests.kube.testbed import programs
from tests.support.optional import cannot

# Prints the file that kubectl would read.
SHOWING = f"""#!{sys.executable}
import json, os, pathlib
path = pathlib.Path(os.environ.get("KUBERC", os.environ["HOME"] + "/.kube/kuberc"))
print(json.dumps(path.read_bytes().decode("latin-1") if path.exists() else str(path)))
"""
POLICY = {"credentialPluginPolicy": "Allowlist", "credentialPluginAllowlist": [{"command": "sso"}]}
SPELLINGS = {
    "v1beta1": ("defaults", "options"),
    "v1alpha1": ("overrides", "flags"),
}


def preferences(version, **options):
    section, field = SPELLINGS[version]
    defaults = [{"name": name, "default": value} for name, value in options.items()]
    return {
        "apiVersion": f"kubectl.config.k8s.io/{version}",
        "kind": "Preference",
        section: [{"command": "create namespace", field: defaults}],
    }


@pytest.fixture
def kuberc(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBERC", raising=False)
    monkeypatch.delenv("KUBECTL_KUBERC", raising=False)
    (tmp_path / ".kube").mkdir()
    return tmp_path / ".kube" / "kuberc"


@pytest.fixture
def seen(tmp_path, monkeypatch):
    (tmp_path / "kubectl").write_text(SHOWING)
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    return lambda: json.loads(Kubectl().text("version"))


@pytest.mark.slow_cases
@pytest.mark.parametrize("is_named", [False, True])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("version", SPELLINGS)
def test_defaults_are_removed_and_the_policy_for_credentials_stays(
    kuberc, seen, monkeypatch, version, encoding, is_named
):
    if is_named:
        kuberc = kuberc.with_name("another")
        monkeypatch.setenv("KUBERC", str(kuberc))
    written = preferences(version, output="name") | POLICY
    kuberc.write_text("---\n" + yaml.safe_dump(written), encoding=encoding, newline="\r\n")
    del written[SPELLINGS[version][0]]
    assert yaml.safe_load(seen()) == written


@pytest.mark.parametrize("text", ["credentialPluginPolicy: DenyAll # kept\n", "defaults: [", "- 1"])
def test_kubectl_reads_a_file_without_valid_defaults_itself(kuberc, seen, text):
    kuberc.write_text(text)
    assert seen() == text


def test_disabled_or_absent_preferences_stay_so(kuberc, seen, monkeypatch):
    assert seen() == str(kuberc)
    kuberc.write_text(yaml.safe_dump(preferences("v1beta1", output="name")))
    monkeypatch.setenv("KUBERC", "off")
    assert seen() == "off"


@pytest.fixture
def real_kubectl(monkeypatch):
    if reason := not programs.are_built() and programs.obstacle():
        cannot(reason, demanded_by="PARTI_KUBE_REQUIRED")
    monkeypatch.setenv("PATH", str(programs.build()))


@pytest.mark.external
@pytest.mark.parametrize("version", SPELLINGS)
def test_the_real_kubectl_applies_no_default(real_kubectl, kuberc, version):
    kuberc.write_text(yaml.safe_dump(preferences(version, output="json")))
    kubectl = Kubectl(kubeconfig="/dev/null", flags=("--server=https://127.0.0.1:1", "--token=x"))
    printed = kubectl.text("create", "namespace", "shop", "--dry-run=client")
    assert printed.startswith("namespace/shop")
