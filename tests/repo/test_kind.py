"""What `make kind` checks and judges. `test_docker.py` runs it on a Kubernetes."""

import ast
import sys
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest

from tests.support.layout import ROOT
from tools.kind import __main__ as kind
from tools.kind import commands
from tools.kind.commands import Shell, StepError
from tools.kind.verdict import Call, judge, miscounted


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Put scripts on an otherwise empty PATH. They record their calls in the file `calls`."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(kind, "KUBECONFIG", tmp_path / "build" / "kubeconfig")

    def write(**scripts):
        for name, script in scripts.items():
            (tmp_path / name).write_text(
                f'#!/bin/sh\necho {name} "$@" >> {tmp_path}/calls\n{script}'
            )
            (tmp_path / name).chmod(0o755)
        return Shell(kind.KUBECONFIG)

    return write


def test_all_missing_programs_are_named_before_anything_runs(install, tmp_path):
    with pytest.raises(StepError, match=r": kind, helm$"):
        kind.up(install(docker="", kubectl=""), "")
    assert not (tmp_path / "calls").exists()


def test_an_engine_that_does_not_run_is_named_with_its_error(install):
    shell = install(docker="echo no socket >&2; exit 1", kind="", kubectl="", helm="")
    with pytest.raises(StepError, match=r"(?s)start Docker.*no socket"):
        kind.up(shell, "")


def test_a_cluster_with_a_similar_name_is_not_reused(install, tmp_path):
    clusters = '[ "$1" = get ] && echo kind && echo parti-demo-2'
    with pytest.raises(StepError, match="kind create cluster --name parti-demo --kubeconfig"):
        kind.up(install(docker="", kind=clusters, kubectl="", helm=""), "")


@pytest.mark.parametrize(
    ("export", "ready", "classes", "repairs"),
    [
        ("true", "true", "standard", []),
        ("again", "again", "standard", ["start"]),
        ("true", "again", "standard", []),
        ("false", "false", "", ["start", "delete", "create"]),
        ("true", "false", "standard", ["delete", "create"]),
        ("true", "true", "", ["delete", "create"]),
    ],
    ids=["whole", "stopped", "starting", "no kubeconfig", "no API server", "no storage class"],
)
def test_an_existing_cluster_is_replaced_only_if_it_cannot_be_used(
    install, tmp_path, monkeypatch, *, export, ready, classes, repairs
):
    again = 'again() { [ -e "$0.tried" ] || { : > "$0.tried"; false; }; }\n'
    shell = install(
        docker="",
        helm="",
        kind=f"{again}case $1 in get) echo parti-demo ;; export) {export} ;; load) false ;; esac",
        kubectl=f"{again}case $2 in storageclass) printf '{classes}' ;; *) {ready} ;; esac",
    )
    clock = SimpleNamespace(monotonic=count(step=10).__next__, sleep=lambda _: None)
    monkeypatch.setattr(commands, "time", clock)
    monkeypatch.setattr(sys, "executable", "docker")  # builds no images
    with pytest.raises(StepError, match="kind load"):
        kind.up(shell, "")
    verbs = [call.split()[1] for call in (tmp_path / "calls").read_text().splitlines()]
    assert [verb for verb in verbs if verb in ("start", "delete", "create")] == repairs


def test_down_names_its_own_cluster_and_works_without_one(install, tmp_path):
    kind.down(install(docker="", kind=""))
    calls = (tmp_path / "calls").read_text().splitlines()
    deleted = f"kind delete cluster --name parti-demo --kubeconfig {kind.KUBECONFIG}"
    assert [call for call in calls if " rm " in call or "delete" in call] == [deleted]


def test_no_variable_of_the_user_leads_to_another_cluster(install, monkeypatch):
    names = ("KUBECONFIG", "HELM_KUBECONTEXT", "HELM_KUBEAPISERVER", "KUBERNETES_MASTER")
    for name in names:
        monkeypatch.setenv(name, "production")
    shell = install(helm=f"echo {' '.join(f'${name}' for name in names)}")
    assert shell.read("helm").split() == [str(kind.KUBECONFIG)]


def test_kubectl_reads_no_preferences_of_the_user(install, monkeypatch):
    monkeypatch.setenv("KUBERC", "confirms-deletions")
    assert install(kubectl="echo $KUBERC").read("kubectl").split() == ["off"]


@pytest.mark.slow
def test_a_slow_command_shows_progress_and_ends_at_its_deadline(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(commands, "PROGRESS_S", 0.05)
    stuck = (sys.executable, "-c", "import signal; signal.pause()")
    with pytest.raises(StepError, match="did not finish"):
        Shell(tmp_path / "kubeconfig").read(*stuck, given="input", deadline_s=0.5)
    assert "waiting for" in capsys.readouterr().out


def test_the_tool_has_the_syntax_of_python_3_9_and_imports_no_package():
    for path in set(ROOT.glob("tools/kind/*.py")) - {ROOT / "tools/kind/caller.py"}:
        nodes = list(ast.walk(ast.parse(path.read_text(), feature_version=(3, 9))))
        names = [node.module for node in nodes if isinstance(node, ast.ImportFrom)]
        names += [node.names[0].name for node in nodes if isinstance(node, ast.Import)]
        assert {name.partition(".")[0] for name in names} <= {*sys.stdlib_module_names, "tools"}


def calls_of(text, key="a", owner="demo-1"):
    """Parse EPOCH:VISIT for an answer, `?` for an unknown outcome and `!` for a refusal."""
    return [
        Call(key, error=word, may_have_run=word == "?")
        if word in "?!"
        else Call(key, epoch=int(word[0]), visit=int(word[2:]), owner=owner)
        for word in text.split()
    ]


@pytest.mark.parametrize(
    ("history", "wrong"),
    [
        ("1:1 1:2 2:1 2:2", ""),
        ("1:1 ? 1:2 ? 1:4 ? 2:2", ""),
        ("1:1 1:1", "1:1"),  # a second owner
        ("1:1 1:3", "1:3"),  # a call that ran twice
        ("1:1 ! 1:3", "1:3"),  # a refused call that ran
        ("1:1 ? 1:2 1:4", "1:4"),
        ("1:1 2:2", "2:2"),
        ("2:1 1:1", "1:1"),  # an earlier owner
    ],
)
def test_answers_that_one_owner_cannot_have_given_are_found(history, wrong):
    assert miscounted(calls_of(history) + calls_of("1:1", key="b")) == calls_of(wrong)


FIRST = calls_of("1:1 1:2 1:3", key="alice")


@pytest.mark.parametrize(
    ("first", "scaling", "killing", "failing"),
    [
        (FIRST, "1:1 2:1", "? 3:1", ""),
        ([*FIRST[:2], replace(FIRST[2], owner="demo-2")], "1:1 2:1", "3:1", "same owner"),
        (calls_of("! ! !", key="alice"), "1:1 2:1", "3:1", "same owner"),
        (FIRST, "1:1 ! 2:1", "3:1", "scale-up"),
        (FIRST, "1:1 1:2", "3:1", "scale-up"),
        (FIRST, "1:1 2:1", "2:2", "killed pod"),
        (FIRST, "1:1 2:1", "3:1 ?", "killed pod"),
        (FIRST, "1:1 2:1", "3:1 3:1", "twice"),
    ],
)
def test_each_claim_of_the_verdict_can_fail(first, scaling, killing, failing):
    claims = judge(first, calls_of(scaling), calls_of(killing), "demo-1")
    failed = [claim for claim, holds in claims.items() if not holds]
    assert [failing in claim for claim in failed] == [True] * bool(failing)
