"""A user's kuberc does not change the plugin's calls of kubectl, but its policy still applies."""

import json
import sys

import pytest
import yaml

from parti_cli.kube.kubectl import Kubectl
from tests.kube.testbed import programs
from tests.support.optional import cannot

# Prints the file that kubectl would read. With $OLD, it has no preferences, like kubectl 1.29.
SHOWING = f"""#!{sys.executable}
import json, os, pathlib, sys
if sys.argv[1] == "options":
    sys.exit("" if "OLD" in os.environ else "--kuberc")
named = sys.argv[1].partition("--kuberc=")[2]
assert not (named and "OLD" in os.environ), "unknown flag"
path = pathlib.Path(named or os.environ.get("KUBERC", os.environ["HOME"] + "/.kube/kuberc"))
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


def test_kubectl_reads_an_unreadable_file_itself(kuberc, seen):
    kuberc.write_text(text := "credentialPluginPolicy: DenyAll\ndefaults: [")
    assert seen() == text


def test_an_old_kubectl_gets_no_flag_that_it_lacks(kuberc, seen, monkeypatch):
    monkeypatch.setenv("OLD", "1")
    kuberc.write_text(text := yaml.safe_dump(preferences("v1beta1", output="name") | POLICY))
    assert seen() == text


def test_preferences_without_a_policy_are_turned_off(kuberc, seen, monkeypatch):
    assert seen() == "off"
    kuberc.write_text(yaml.safe_dump(preferences("v1beta1", output="name")))
    assert seen() == "off"
    kuberc.write_text(yaml.safe_dump(POLICY))
    monkeypatch.setenv("KUBERC", "off")
    assert seen() == "off"


@pytest.fixture
def real_kubectl(monkeypatch):
    if reason := not programs.are_built() and programs.obstacle():
        cannot(reason, demanded_by="PARTI_KUBE_REQUIRED")
    monkeypatch.setenv("PATH", str(programs.build()))


@pytest.mark.external
@pytest.mark.parametrize("policy", [{}, POLICY], ids=["no policy", "policy"])
@pytest.mark.parametrize("version", SPELLINGS)
def test_the_real_kubectl_applies_no_default(real_kubectl, kuberc, version, policy):
    kuberc.write_text(yaml.safe_dump(preferences(version, output="json") | policy))
    kubectl = Kubectl(kubeconfig="/dev/null", flags=("--server=https://127.0.0.1:1", "--token=x"))
    printed = kubectl.text("create", "namespace", "shop", "--dry-run=client")
    assert printed.startswith("namespace/shop")
