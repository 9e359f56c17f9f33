"""`parti check-worker`: its report, its exit codes, and the processes that it leaves."""

import shlex
import signal
import socket
import subprocess

import pytest

from parti_cli.check_worker.checks.table import CHECKS, MANUAL
from parti_cli.dev.launching import import_path_environment
from parti_cli.dev.processes import identify, wait_ended
from tests.parti_cli.check_worker.cases import CHECK_WORKER, SCRIPTED, check_worker, report_of
from tests.repo.tidy_rules import anchors
from tests.support.layout import ROOT

WORKER = shlex.join(SCRIPTED)


def test_each_check_names_a_section_of_the_manual():
    assert {check.section for check in CHECKS} <= anchors((ROOT / MANUAL).read_text())


def test_a_check_needs_only_earlier_ones():
    earlier = set()
    for check in CHECKS:
        assert earlier >= set(check.needs), check.name
        earlier.add(check.name)


def test_a_missing_program_is_a_usage_error(run):
    ended = run("check-worker", "--", "./no-such-worker")
    assert ended.exit_code == 2
    assert "./no-such-worker: there is no such program" in ended.stderr


@pytest.mark.slow
def test_a_failure_shows_the_frames_the_harm_the_rule_and_the_output():
    done = check_worker("--only", "lease-queue", "--", *SCRIPTED, "ignores-the-lease")
    assert done.returncode == 1
    for words in (
        "FAILED   lease ",
        "`lease` has failed",
        "sidecar  (the lease has expired)",
        "sidecar  deliver: {id: [",
        "worker   results: {id: [",
        "beside the partition's next owner",
        "docs/sdk-authors/protocol.md#serving",
        "the scripted worker starts",
        "3 passed, 1 failed, 1 skipped",
    ):
        assert words in done.stdout


@pytest.mark.slow
def test_an_absent_feature_is_skipped_with_the_reason():
    report = report_of("--only", "prepare", "--only", "stream-window", *SCRIPTED, "is-minimal")
    assert report["prepare"]["status"] == report["stream-window"]["status"] == "skipped"
    assert "`prepares`" in report["prepare"]["note"]
    assert "--stream-message" in report["stream-window"]["note"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "script", "words"),
    [
        (("--message", "nonsense"), (), "b'nonsense' with HANDLER_FAILED"),
        (("--slow-message", ""), (), "at least 0.5 s"),
        ((), ("refuses-to-load",), "the database is away"),
        ((), ("reads-the-store",), "has called KV.Get"),
    ],
)
def test_a_worker_that_cannot_be_judged_is_not_called_wrong(options, script, words):
    done = check_worker("--only", "results", *options, *SCRIPTED, *script)
    assert done.returncode == 2, done.stdout
    assert words in done.stderr
    assert "The worker's last output:" in done.stderr


@pytest.mark.slow
def test_a_worker_that_never_connects_is_3_and_its_output_stays_text():
    done = check_worker("sh", "-c", r"printf 'no \033[2Jconfig \377\n'; exit 7")
    assert done.returncode == 3
    assert "exited with code 7" in done.stderr
    assert "config" in done.stderr
    assert "\x1b" not in done.stderr


@pytest.mark.slow
def test_a_port_that_is_in_use_is_not_shared():
    with socket.create_server(("127.0.0.1", 0), reuse_port=True) as taken:
        port = taken.getsockname()[1]
        done = check_worker("--port", port, *SCRIPTED)
    assert done.returncode == 1
    assert f"cannot listen at 127.0.0.1:{port}" in done.stderr


@pytest.mark.slow
def test_keys_and_epochs_follow_the_options():
    options = ("--key-prefix", "user-", "--first-epoch", 2**50, "--only", "results")
    frames = report_of(*options, *SCRIPTED, "answers-twice")["results"]["frames"]
    delivery = next(frame["text"] for frame in frames if "deliver" in frame["text"])
    assert "key: ['user-" in delivery
    assert f"epoch: [{2**50}]" in delivery


@pytest.mark.slow
def test_a_wrapper_that_keeps_sigterm_passes_with_a_note():
    sigterm = report_of("--only", "sigterm", "sh", "-c", f"{WORKER}; true")["sigterm"]
    assert sigterm["status"] == "passed"
    assert "did not pass SIGTERM on" in sigterm["note"]


@pytest.mark.slow
@pytest.mark.parametrize("number", [None, signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_no_process_is_left(tmp_path, number):
    """A killed command cannot clean up, so only the worker itself ends with it."""
    child = "" if number == signal.SIGKILL else "setsid sleep 300 & echo $! >> pids; "
    mistake = "" if number is None else "forgets-started"
    script = f"{child}echo $$ >> pids; exec {WORKER} {mistake}"
    with subprocess.Popen(
        [*CHECK_WORKER, "--only", "lease", "sh", "-c", script],
        env=import_path_environment(),
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    ) as command:
        assert command.stdout.readline().startswith(b"passed   hello")
        processes = [identify(int(pid)) for pid in (tmp_path / "pids").read_text().split()]
        if number is not None:
            command.send_signal(number)
        command.communicate(timeout=60)
    codes = {None: 0, signal.SIGINT: 130, signal.SIGTERM: 143, signal.SIGKILL: -9}
    assert command.returncode == codes[number]
    assert all(wait_ended(process, 10) for process in processes)
