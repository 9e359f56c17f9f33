"""Client certificates on the command line, and the errors for each TLS mismatch."""

import base64
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import grpc
import pytest

from parti_cli.dev.certificates import make_certificate
from parti_cli.errors import DevClusterError
from parti_common.net.credentials import load_credentials
from parti_operator.children import pod_template
from parti_operator.pki.certificates import KeyPair, issue
from tests.parti_cli.command_process import parti
from tests.parti_cli.fake_kubectl import Kubectl, Run, cluster, kubectl, pod, run
from tests.parti_cli.fakes import FakeCluster, served
from tests.parti_operator.defaults import cluster_spec
from tests.support.certificates import CLUSTER, authority, folder

__all__ = ["cluster", "kubectl", "run"]  # fixtures


def serving(ca: KeyPair, place: Path) -> grpc.ServerCredentials:
    files = folder(place, ca)
    pair = (files / "tls.key").read_bytes(), (files / "tls.crt").read_bytes()
    return grpc.ssl_server_credentials([pair], ca.certificate, require_client_auth=True)


def admin_certificate(ca: KeyPair, place: Path) -> Path:
    """Write an admin certificate as the operator issues it, without a member's DNS name."""
    made = folder(place, ca)
    pair = issue(ca, datetime.now(UTC), uris=[f"parti://{CLUSTER}/admin"])
    (made / "tls.key").write_bytes(pair.key)
    (made / "tls.crt").write_bytes(pair.certificate)
    return made


@pytest.mark.slow
def test_each_tls_mismatch_has_its_own_error(cluster: FakeCluster, tmp_path: Path) -> None:
    ca = authority()
    mine = str(admin_certificate(ca, tmp_path / "mine"))
    other = str(folder(tmp_path / "other", authority()))
    with served(cluster, serving(ca, tmp_path / "server")) as address:
        ended = parti("members", "--addr", address, "--tls-dir", mine)
        assert (ended.returncode, ended.stderr) == (0, "")
        for shown, stderr in (
            ([], "it requires a client certificate"),
            (["--tls-dir", other], f"it rejects the certificate in {other}"),
        ):
            ended = parti("members", "--addr", address, *shown)
            assert ended.returncode == 3
            assert ended.stderr.startswith(f"parti: cannot connect to the admin API at {address}: ")
            assert stderr in ended.stderr
    with served(cluster) as address:
        ended = parti("members", "--addr", address, "--tls-dir", mine)
    assert (ended.returncode, "it does not use TLS" in ended.stderr) == (3, True)
    ended = parti("members", "--tls-dir", str(tmp_path))
    assert ended.returncode == 2
    assert ended.stderr.startswith(f"parti: {tmp_path}/tls.crt: No such file or directory\n")


@pytest.mark.slow
def test_kubectl_parti_uses_the_admin_certificate(
    run: Run, kubectl: Kubectl, tmp_path: Path
) -> None:
    ca = authority()
    files = admin_certificate(ca, tmp_path / "mine")
    data = {each.name: base64.b64encode(each.read_bytes()).decode() for each in files.iterdir()}
    kubectl.answer("orders-admin", {"data": data})
    spec = pod_template(cluster_spec(), "", "orders-tls")["spec"]
    kubectl.answer("pods", {"items": [{**pod("orders-0", ready=True), "spec": spec}]})
    with served(FakeCluster(), serving(ca, tmp_path / "server")) as address:
        (kubectl.folder / "port").write_text(address.rpartition(":")[2])
        result = run("members", "orders")
    assert result.exit_code == 0, result.output
    asked = next(call for call in kubectl.calls if "secret" in call)
    assert "orders-admin" in asked


@pytest.mark.external  # runs openssl
def test_the_local_cluster_certificate_is_valid_and_private(tmp_path: Path) -> None:
    make_certificate(tmp_path / "tls")
    assert load_credentials(tmp_path / "tls").cluster == "dev.parti.internal"
    assert (tmp_path / "tls").stat().st_mode & 0o077 == 0


def test_a_missing_openssl_is_reported_with_an_install_hint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(DevClusterError, match=r"openssl.*\n.*install"):
        make_certificate(tmp_path / "tls")


@pytest.mark.external
def test_the_documented_openssl_commands_create_valid_certificates(tmp_path: Path) -> None:
    page = (Path(__file__).parents[2] / "docs" / "run/tls.md").read_text()
    lines = page.partition("```bash\n")[2].partition("```")[0]
    subprocess.run(["sh", "-e"], input=lines, text=True, cwd=tmp_path, check=True, timeout=30)
    assert load_credentials(tmp_path).cluster == "orders.internal"
    admin_lines = lines.replace("DNS:orders.internal", "URI:parti://orders.internal/admin")
    subprocess.run(["sh", "-e"], input=admin_lines, text=True, cwd=tmp_path, check=True, timeout=30)
    assert load_credentials(tmp_path, serves=False).cluster == "orders.internal"
