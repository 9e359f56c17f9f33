"""`kubectl parti` against a kubectl that answers from files and forwards to the fake cluster."""

import asyncio
import base64
import json
import zipfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from parti_cli.errors import CannotConnectError
from parti_cli.kube import prompts
from parti_cli.kube.kubectl import PARTI_CLUSTERS
from parti_cli.kube.kubectl import Kubectl as RealKubectl
from parti_cli.plugin import _leader_text, plugin
from parti_operator.children import pod_template
from parti_operator.names import APP_PORT, FORCE_SPLIT_ANNOTATION, MANAGED_BY_LABEL, OPERATOR
from tests.parti.entities.kinds import Log
from tests.parti_cli.fake_kubectl import (
    CLUSTER,
    Kubectl,
    Run,
    cluster,
    kubectl,
    pod,
    run,
)
from tests.parti_operator.defaults import cluster_spec

# pytest finds these by their names.
__all__ = ["cluster", "kubectl", "run"]


def test_status_shows_conditions_and_members(run: Run) -> None:
    result = run("status", "orders")
    assert result.exit_code == 0, result.output
    assert "shop/orders" in result.stdout
    assert "last saved never; no CronJob" in result.stdout
    assert "64: 60 owned, 3 moving, 1 unowned" in result.stdout
    assert "leader" in next(line for line in result.stdout.splitlines() if "orders-0  " in line)
    assert "learner" in result.stdout
    assert "warning: voters 5 of 2 replicas" in result.stdout
    assert "last known" not in result.stdout


def test_a_leader_that_does_not_answer_is_shown_as_the_last_known_one() -> None:
    status = {"leader": "orders-0", "conditions": [{"type": "QuorumHealthy", "status": "Unknown"}]}
    assert _leader_text(status).startswith("orders-0 (last known")
    assert _leader_text({}) == "none"


@pytest.mark.slow
def test_a_command_of_parti_runs_through_a_forwarded_port(run: Run, kubectl: Kubectl) -> None:
    result = run("members", "orders", "-n", "shop", "-o", "json")
    assert result.exit_code == 0, result.output
    assert [each["name"] for each in json.loads(result.stdout)] == ["m1", "m2", "m3"]
    assert all("--namespace=shop" in call for call in kubectl.calls)


@pytest.mark.slow_cases
@pytest.mark.parametrize("options", ["-ojson -n shop", "-n=shop -o json", "-nshop -o=json"])
def test_short_options_are_read_as_kubectl_reads_them(
    run: Run, kubectl: Kubectl, options: str
) -> None:
    result = run("members", "orders", *options.split())
    assert result.exit_code == 0, result.output
    assert json.loads(result.stdout)
    assert all("--namespace=shop" in call for call in kubectl.calls)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "words", ["FLAGS members orders", "members FLAGS orders", "-n other status orders FLAGS"]
)
def test_global_flags_reach_kubectl_from_any_position(
    run: Run, kubectl: Kubectl, words: str
) -> None:
    flags = "-n shop --as alice --as-group=a --as-group b --insecure-skip-tls-verify"
    result = run(*words.replace("FLAGS", flags).split())
    assert result.exit_code == 0, result.output
    passed = {"--namespace=shop", "--as=alice", "--as-group=a", "--as-group=b"}
    for call in kubectl.calls:
        assert {*passed, "--insecure-skip-tls-verify=true"} <= set(call)
        assert "--namespace=other" not in call


@pytest.mark.slow
def test_a_sign_in_prompt_is_shown_while_kubectl_waits(
    run: Run, kubectl: Kubectl, monkeypatch: pytest.MonkeyPatch
) -> None:
    terminal = kubectl.folder / "terminal"
    terminal.touch()
    (kubectl.folder / "sign-in").touch()
    monkeypatch.setattr(prompts, "HOLD_S", 0)
    monkeypatch.setattr(prompts, "SIGN_IN_TIMEOUT_S", 30)
    shown = SimpleNamespace(echo=lambda text, **_: terminal.write_text(text))
    monkeypatch.setattr(prompts, "click", shown)
    result = run("members", "orders")
    assert result.exit_code == 0, result.output
    assert any("port-forward" in call for call in kubectl.calls)


def test_a_silent_kubectl_is_ended_at_the_timeout(kubectl: Kubectl) -> None:
    with pytest.raises(CannotConnectError, match=r"within 0\.1 s"):
        RealKubectl().text("port-forward", "pod/orders-0", timeout_s=0.1)


def test_an_option_is_not_taken_for_the_name(run: Run, kubectl: Kubectl) -> None:
    result = run("members", "-o", "json", "orders")
    assert result.exit_code == 2
    assert "`kubectl parti members NAME -o ...`" in result.stderr
    assert not (kubectl.folder / "calls").exists()


@pytest.mark.slow
def test_arguments_after_the_name_go_to_the_command(run: Run) -> None:
    result = run("explain", "orders", "7")
    assert result.exit_code == 0, result.output
    assert "partition" in result.stdout


@pytest.mark.slow
async def test_items_and_feeds_go_to_the_app_port(run: Run, kubectl: Kubectl) -> None:
    async with FakeSidecar() as sidecar:
        (kubectl.folder / "port").write_text(sidecar.address.rpartition(":")[2])
        for line, words in [
            ("items orders add tenants acme --weight 5 -n shop", "1 added"),
            ("items orders list tenants -o json", '"acme"'),
            ("items orders", "tenants"),
            ("items orders add --help", "--weight"),
            ("items --help", "explain"),
            ("feeds orders list", "feed"),
        ]:
            result = await asyncio.to_thread(run, *line.split())
            assert (result.exit_code, words in result.output.lower()) == (0, True), result.output
    assert {call[-1] for call in kubectl.calls if "port-forward" in call} == {f":{APP_PORT}"}


@pytest.mark.slow
async def test_entities_are_called_and_shown(run: Run, kubectl: Kubectl) -> None:
    async with Sandbox(Log) as box:
        (kubectl.folder / "port").write_text(box.sidecar.address.rpartition(":")[2])
        for line, code, words in [
            ("call Log a add apple", 0, "1"),
            ("show Log a", 0, '"apple"'),
            ("call Log a nope", 1, "'nope'"),
        ]:
            arguments = f"entities orders {line} --timeout 60".split()
            result = await asyncio.to_thread(run, *arguments)
            assert (result.exit_code, words in result.output) == (code, True), result.output


def test_the_help_of_a_command_needs_no_cluster(run: Run, kubectl: Kubectl) -> None:
    result = run("drain", "orders", "--help")
    assert result.exit_code == 0
    assert "--wait-timeout" in result.stdout
    assert not (kubectl.folder / "calls").exists()


@pytest.mark.slow
def test_a_ready_pod_is_asked_first(run: Run, kubectl: Kubectl) -> None:
    assert run("members", "orders").exit_code == 0
    forwards = [call for call in kubectl.calls if "port-forward" in call]
    assert ["pod/orders-1" in call for call in forwards] == [True]


@pytest.mark.slow
def test_the_next_pod_is_asked_when_one_cannot_be_reached(run: Run, kubectl: Kubectl) -> None:
    (kubectl.folder / "unreachable").write_text("orders-1")
    assert run("members", "orders").exit_code == 0
    forwards = [call for call in kubectl.calls if "port-forward" in call]
    assert len(forwards) == 2


@pytest.mark.slow
def test_no_reachable_pod_is_exit_code_3_with_the_error_of_kubectl(
    run: Run, kubectl: Kubectl
) -> None:
    (kubectl.folder / "unreachable").write_text("orders")
    result = run("members", "orders")
    assert result.exit_code == 3
    assert "the pod is not there" in result.stderr


def test_a_refusal_of_kubectl_is_exit_code_1(run: Run, kubectl: Kubectl) -> None:
    (kubectl.folder / f"{PARTI_CLUSTERS}.json").unlink()
    result = run("status", "orders")
    assert result.exit_code == 1
    assert "NotFound" in result.stderr


def test_the_error_for_an_unreconciled_cluster_points_to_the_operator(
    run: Run, kubectl: Kubectl
) -> None:
    kubectl.answer(PARTI_CLUSTERS, {"metadata": CLUSTER["metadata"]})
    result = run("members", "orders")
    assert result.exit_code == 1
    assert "operator" in result.stderr


def test_a_missing_kubectl_is_reported(
    run: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path / "nowhere"))
    result = run("status", "orders")
    assert result.exit_code == 2
    assert "kubectl is not on the PATH" in result.stderr


@pytest.mark.slow_cases
@pytest.mark.parametrize("separator", [["--"], ["-n", "shop", "--"], ["--", "--"]])
def test_a_negative_number_after_two_dashes_stays_a_value(
    run: Run, monkeypatch: pytest.MonkeyPatch, separator: list[str]
) -> None:
    forwarded = []
    monkeypatch.setattr("parti_cli.plugin._run", lambda _, words: forwarded.extend(words))
    run("entities", "orders", "call", "Account", "alice", "add", *separator, "-5")
    assert forwarded[-5:] == ["Account", "alice", "add", "--", "-5"]


def test_the_help_of_entities_lists_adopt(run: Run) -> None:
    assert "adopt" in run("entities", "orders", "--help").stdout
    assert "adopt" not in run("entities", "orders", "set", "--help").stdout


@pytest.mark.slow
def test_wrong_arguments_of_the_command_are_exit_code_2(run: Run) -> None:
    result = run("explain", "orders", "seven")
    assert result.exit_code == 2
    assert "seven" in result.stderr


@pytest.mark.slow
def test_a_report_holds_the_available_files_and_names_the_missing_ones(
    run: Run, kubectl: Kubectl, tmp_path: Path
) -> None:
    (kubectl.folder / "events.yaml").write_text("")
    kubectl.answer("operators", {"items": [pod("parti-operator-x", ready=True)]})
    target = tmp_path / "report.zip"
    result = run("report", "orders", "--app-logs", "--file", str(target))
    assert result.exit_code == 0, result.output
    assert "objects.yaml" in result.stderr
    with zipfile.ZipFile(target) as archive:
        names = set(archive.namelist())
        admin = json.loads(archive.read("admin.json"))
        assert b"name: orders" in archive.read("particluster.yaml")
    assert {"logs/orders-0/app.log", "logs/orders-0/app.before.log", "events.txt.failed"} <= names
    assert len(admin["members"]["members"]) == 3
    assert "operator/parti-operator-x/app.log" in names
    [asked] = [call for call in kubectl.calls if "parti-operator-x" in call and "app" in call][:1]
    assert "--namespace=parti-system" in asked


@pytest.mark.slow_cases
@pytest.mark.parametrize("existed", [False, True])
def test_a_report_is_private_and_lacks_values_and_the_applications_logs(
    run: Run, kubectl: Kubectl, tmp_path: Path, *, existed: bool
) -> None:
    row = {"name": "TOKEN", "value": "hunter2"}
    reference = {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "keys", "key": "stripe"}}}
    app = {
        "image": "shop:1",
        "env": [row, reference],
        "command": ["serve", "--token=hunter2"],
        "args": ["hunter2"],
        "readinessProbe": {"httpGet": {"httpHeaders": [row]}},
        "lifecycle": {"preStop": {"exec": {"command": ["curl", "hunter2"]}}},
    }
    metadata = {"annotations": {"example.com/manifest": "hunter2", "parti.dev/mesh": "istio"}}
    spec = {"sidecar": {"env": [row]}, "template": {"spec": {"initContainers": [app]}}}
    kubectl.answer(PARTI_CLUSTERS, {"metadata": metadata, "spec": spec})
    ended = {"name": "app", "lastState": {"terminated": {"message": "hunter2"}}}
    status = {"containerStatuses": [ended], "initContainerStatuses": [{"name": "parti-sidecar"}]}
    member = {"metadata": {"name": "orders-0"}, "spec": {"containers": [app]}, "status": status}
    config_maps = [
        {"kind": "ConfigMap", "metadata": {"labels": {MANAGED_BY_LABEL: by}}, "data": {"a": text}}
        for by, text in ((OPERATOR, "drain_ms"), ("Helm", "hunter2"))
    ]
    kubectl.answer("pods", {"items": [member]})
    kinds = "statefulsets,services,poddisruptionbudgets,configmaps,persistentvolumeclaims,pods"
    kubectl.answer(kinds, {"items": [member, *config_maps]})
    target = tmp_path / "report.zip"
    if existed:
        target.touch(0o644)
    assert run("report", "orders", "--file", str(target)).exit_code == 0
    with zipfile.ZipFile(target) as archive:
        text = b"".join(map(archive.read, archive.namelist())).decode()
        logs = [name for name in archive.namelist() if name.startswith("logs/")]
    assert "hunter2" not in text
    assert all(kept in text for kept in ("TOKEN", "stripe", "shop:1", "istio", "drain_ms"))
    assert (logs, target.stat().st_mode & 0o777) == (["logs/orders-0/parti-sidecar.log"], 0o600)


@pytest.mark.slow
def test_a_report_notes_that_the_operator_log_is_unavailable(run: Run, tmp_path: Path) -> None:
    target = tmp_path / "report.zip"
    assert "operator" in run("report", "orders", "--file", str(target)).stderr
    with zipfile.ZipFile(target) as archive:
        assert "operator.failed" in archive.namelist()


def test_a_split_changes_the_spec(run: Run, kubectl: Kubectl) -> None:
    assert run("split", "orders", "256", "--yes", "--force").exit_code == 0
    assert json.loads(kubectl.calls[-1][-1].removeprefix("--patch=")) == {
        "spec": {"partitions": 256},
        "metadata": {"annotations": {FORCE_SPLIT_ANNOTATION: "256"}},
    }


def test_a_split_needs_a_multiple_and_confirmation(run: Run, kubectl: Kubectl) -> None:
    assert "The next one is 128" in run("split", "orders", "100", "--yes").stderr
    assert CliRunner().invoke(plugin, ["split", "orders", "128"], input="n\n").exit_code == 1
    assert not any("patch" in call for call in kubectl.calls)


@pytest.mark.slow
def test_paths_may_begin_with_the_home_folder(
    run: Run, kubectl: Kubectl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    assert run("report", "orders", "--file=~/x.zip", "--kubeconfig=~/config").exit_code == 0
    assert zipfile.is_zipfile(tmp_path / "x.zip")
    assert all(f"--kubeconfig={tmp_path / 'config'}" in call for call in kubectl.calls)


def test_a_report_that_cannot_be_written_says_why(run: Run, tmp_path: Path) -> None:
    result = run("report", "orders", "--file", str(tmp_path / "nowhere" / "x.zip"))
    assert (result.exit_code, "cannot write" in result.stderr) == (1, True)


@pytest.mark.slow
def test_a_report_accepts_logs_that_are_not_utf_8(
    run: Run, kubectl: Kubectl, tmp_path: Path
) -> None:
    (kubectl.folder / "log").write_bytes(b"caf\xe9")
    assert run("report", "orders", "--app-logs", "--file", str(tmp_path / "x.zip")).exit_code == 0
    with zipfile.ZipFile(tmp_path / "x.zip") as archive:
        assert archive.read("logs/orders-0/app.log").endswith(rb"caf\xe9")


@pytest.mark.slow
def test_a_report_of_a_cluster_without_status_has_the_operators_log(
    run: Run, kubectl: Kubectl, tmp_path: Path
) -> None:
    kubectl.answer(PARTI_CLUSTERS, {"metadata": CLUSTER["metadata"]})
    kubectl.answer("operators", {"items": [pod("parti-operator-x", ready=False)]})
    assert run("report", "orders", "--file", str(tmp_path / "x.zip")).exit_code == 0
    with zipfile.ZipFile(tmp_path / "x.zip") as archive:
        assert "operator/parti-operator-x/app.log" in archive.namelist()


def secret(text: str, manager: str = "user") -> dict[str, Any]:
    data = dict.fromkeys(("tls.crt", "tls.key", "ca.crt"), base64.b64encode(text.encode()).decode())
    return {"metadata": {"labels": {MANAGED_BY_LABEL: manager}}, "data": data}


CERTIFICATES: dict[str, tuple[str, dict[str, Any] | None, str]] = {
    # case: (Secret mounted by the pod, Secret orders-admin, expected client certificate)
    "as usual": ("orders-tls", secret("admin", OPERATOR), "admin"),
    "the members' other name": ("orders-parti-tls", secret("admin", OPERATOR), "admin"),
    "TLS is off, or not on yet": ("", secret("admin", OPERATOR), ""),
    "a user's Secret": ("mine", None, ""),
    "a user's Secret after the operator's": ("mine", secret("admin", OPERATOR), ""),
    "a user's admin Secret, too": ("mine", secret("admin"), "admin"),
    "the name is taken": ("orders-tls", {"metadata": {}, "data": {"password": ""}}, ""),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("case", CERTIFICATES)
def test_the_certificate_fits_the_pod_that_is_asked(
    case: str, run: Run, kubectl: Kubectl, monkeypatch: pytest.MonkeyPatch
) -> None:
    mounted, admin, expected = CERTIFICATES[case]
    spec = pod_template(cluster_spec(), "", mounted)["spec"]
    kubectl.answer("pods", {"items": [{**pod("orders-0", ready=True), "spec": spec}]})
    kubectl.answer(mounted, secret("member"))
    if admin is not None:
        kubectl.answer("orders-admin", admin)
    shown = []

    def command(_name: str, arguments: list[str]) -> None:
        has_one = arguments[0] == "--tls-dir"
        shown.append((Path(arguments[1]) / "tls.crt").read_text() if has_one else "")

    monkeypatch.setattr("parti_cli.plugin._run", command)
    assert (run("members", "orders").exit_code, shown) == (0, [expected])
