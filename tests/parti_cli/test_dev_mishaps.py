"""`parti dev` after accidents: interrupted, killed, moved, copied, no quorum, a closed pipe."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from parti_cli.commands import dev as dev_commands
from parti_cli.dev import cluster as devcluster
from parti_cli.dev import launching
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.processes import Process, identify, is_running, send_signal, spawn, wait_ended
from parti_cli.dev.state import DEFAULT_DIRECTORY, ClusterFiles, ClusterState
from tests.parti_cli.dev_fixtures import dev, processes
from tests.support.waiting import wait_until

_STUB = (sys.executable, str(Path(__file__).with_name("stub_sidecar.py")))
_SLEEP = ("sleep", "600")
_DEADLINE_S = 30.0


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[DevCluster]:
    """A cluster in the folder `first`, not started yet; a test may move or copy it to `second`."""
    (tmp_path / "first").mkdir()
    monkeypatch.chdir(tmp_path / "first")
    monkeypatch.setattr(dev_commands, "DevCluster", partial(DevCluster, sidecar_command=_STUB))
    monkeypatch.setattr(DevCluster, "workers_ended", lambda *_: [])  # none attaches to a stub
    with (
        closing(DevCluster(DEFAULT_DIRECTORY, sidecar_command=_STUB)) as first,
        closing(DevCluster(tmp_path / "second" / DEFAULT_DIRECTORY)),
    ):
        yield first


def interrupt(*_given: object, **_more: object) -> None:
    raise KeyboardInterrupt


@pytest.mark.slow
def test_status_finds_the_ports_after_an_interrupted_add(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.up(1)
    monkeypatch.setattr(launching, "wait_for_addresses", interrupt)
    assert dev("add").exit_code == 130
    wait_until((cluster.files.data_directory("m2") / "addresses.json").exists)
    assert dev("status").stdout.count("http://127.0.0.1:3") == 2


@pytest.mark.slow
def test_status_shows_no_ports_of_a_member_that_never_listened(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.up(1)
    monkeypatch.setenv("STUB_FAIL", "no")
    assert dev("add").exit_code == 1
    assert dev("status").stdout.split()[-3:] == ["-", "-", "-"]


def orphan(cluster: DevCluster, first: str = "pass") -> Process:
    """Start a cluster whose worker forks and exits; return the child, which runs `first` and
    sleeps.
    """
    program = f"import os, signal, time; os.fork() and os._exit(0); {first}; "
    cluster.up(1, worker=(sys.executable, "-c", program + "print(os.getpid()); time.sleep(600)"))
    log = cluster.files.log("m1", "worker")
    wait_until(lambda: log.read_text().endswith("\n"))
    assert wait_ended(processes(cluster)[1], _DEADLINE_S)
    child = identify(int(log.read_text()))
    assert child is not None
    return child


@pytest.mark.slow_cases
@pytest.mark.parametrize("line", ["down", "kill m1", "stop m1", "reload", "restart"])
def test_a_child_that_outlives_its_worker_is_stopped(cluster: DevCluster, line: str) -> None:
    child = orphan(cluster)
    assert dev(*line.split()).exit_code == 0
    assert wait_ended(child, _DEADLINE_S)


@pytest.mark.slow
def test_a_child_that_ignores_sigterm_is_killed_before_the_next_worker(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(devcluster, "_WORKER_END_S", 0.0)
    child = orphan(cluster, "signal.signal(signal.SIGTERM, signal.SIG_IGN)")
    assert dev("reload").exit_code == 0
    assert wait_ended(child, _DEADLINE_S)


@pytest.mark.slow
def test_a_daemon_that_a_worker_started_is_left_alone(cluster: DevCluster) -> None:
    daemon = orphan(cluster, "os.setsid()")
    assert dev("down").exit_code == 0
    assert not wait_ended(daemon, 0.2)
    assert send_signal(daemon, signal.SIGKILL)


@pytest.mark.slow
def test_an_unrelated_process_with_the_pid_of_a_worker_is_left_alone(cluster: DevCluster) -> None:
    cluster.up(1, worker=("true",))
    assert wait_ended(processes(cluster)[1], _DEADLINE_S)
    state = cluster.files.load()
    environment = launching.application_environment(state.members["m1"])  # as under `dev run`
    unrelated = spawn(_SLEEP, log=Path("log"), environment=environment)
    state.members["m1"].worker = replace(unrelated, started="earlier")
    cluster.files.save(state)
    assert dev("down").exit_code == 0
    assert not wait_ended(unrelated, 0.2)
    assert send_signal(unrelated, signal.SIGKILL)
    assert wait_ended(unrelated, _DEADLINE_S)


@pytest.mark.slow
def test_a_missing_quorum_is_reported_before_the_wait(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.up(3)
    for method in ("restart", "add", "stop_gracefully", "remove"):
        monkeypatch.setattr(DevCluster, method, interrupt)
    cluster.kill("m2")
    assert "quorum" not in dev("restart", "m1").stderr
    cluster.pause("m3")
    wait_until(lambda: cluster.answering() == ["m1"])
    assert "quorum" not in dev("restart", "m2").stderr
    for line in ("restart m1", "add", "stop m1", "remove m1"):
        stderr = dev(*line.split()).stderr
        assert "quorum" in stderr
        assert "m2 has stopped: `parti dev restart`" in stderr
        assert "m3 is frozen: `parti dev resume m3`" in stderr


@pytest.mark.slow
def test_commands_report_that_no_member_is_running(cluster: DevCluster) -> None:
    cluster.up(2, worker=_SLEEP)
    for name in ("m1", "m2"):
        cluster.kill(name)
    assert "no member is running: `parti dev restart`" in dev("reload").stderr
    assert "last running member" not in dev("remove", "m1").stderr


@pytest.mark.slow
def test_edits_are_watched_again_after_a_reboot(cluster: DevCluster) -> None:
    cluster.up(1, worker=_SLEEP, reload=True)
    before = cluster.files.load().reloader
    assert before is not None
    send_signal(before, signal.SIGKILL)
    assert wait_ended(before, _DEADLINE_S)
    cluster.kill("m1")
    assert dev("restart").exit_code == 0
    after = cluster.files.load().reloader
    assert after is not None
    assert is_running(after)
    cluster.close()
    assert wait_ended(after, _DEADLINE_S)


@pytest.mark.slow
def test_a_copy_leaves_the_original_cluster_alone(
    cluster: DevCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.up(1, worker=_SLEEP)
    monkeypatch.chdir(shutil.copytree(tmp_path / "first", tmp_path / "second"))
    stderr = [dev(*line.split()).stderr for line in ("restart m1", "restart", "add")]
    assert dev("down").exit_code == 0
    assert all(map(is_running, processes(cluster)))
    assert all(f"a copy of {cluster.files.directory}" in each for each in stderr)
    assert dev("up", "-n", "1").exit_code == 0


@pytest.mark.slow_cases
@pytest.mark.parametrize("copied", [False, True])
def test_workers_start_in_the_new_folder(
    cluster: DevCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, copied: bool
) -> None:
    cluster.up(1, worker=_SLEEP)
    before = processes(cluster)
    if copied:
        cluster.kill("m1")
        shutil.copytree(tmp_path / "first", tmp_path / "second")
    else:
        (tmp_path / "first").rename(tmp_path / "second")
    monkeypatch.chdir(tmp_path / "second")
    assert dev("restart", "m1").exit_code == 0
    assert not any(map(is_running, before))
    worker = processes(DevCluster(DEFAULT_DIRECTORY))[1]
    assert Path(f"/proc/{worker.pid}/cwd").resolve() == tmp_path / "second"


def test_moving_only_the_cluster_directory_relocates_certificates_but_not_workers(
    tmp_path: Path,
) -> None:
    old, new = ClusterFiles(tmp_path / "app/dev"), ClusterFiles(tmp_path / "dev")
    old.directory.mkdir(parents=True)
    state = ClusterState(1, ["--tls-dir", str(old.certificates)], [], 0)
    state.worker_directory = str(tmp_path / "app")
    old.save(state)
    old.directory.rename(new.directory)
    assert new.load() == replace(state, arguments=["--tls-dir", str(new.certificates)])


@pytest.mark.slow
def test_a_missing_folder_is_not_blamed_on_the_program(cluster: DevCluster) -> None:
    cluster.up(1, worker=_SLEEP)
    gone = Path("gone").resolve()
    cluster.files.save(replace(cluster.files.load(), worker_directory=str(gone)))
    assert f"cannot run sleep in {gone}: No such" in dev("reload").stderr


@pytest.mark.slow
def test_up_continues_when_stderr_is_a_closed_pipe(cluster: DevCluster) -> None:
    program = f"""
from functools import partial
from parti_cli.commands import dev
dev.DevCluster = partial(dev.DevCluster, sidecar_command={_STUB!r})
dev.dev(["up", "-n", "1"])
"""
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "wb") as unread:
        subprocess.run([sys.executable, "-c", program], stderr=unread, timeout=90, check=True)
    assert cluster.running() == ["m1"]


@pytest.mark.slow
def test_paths_in_settings_mean_the_same_from_a_subfolder(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    project = Path.cwd()
    cluster.up(1)
    (project / "sub").mkdir()
    monkeypatch.chdir("sub")
    sidecar = cluster.member(cluster.add()).sidecar
    assert sidecar is not None
    assert Path(f"/proc/{sidecar.pid}/cwd").resolve() == project
    state = replace(cluster.files.load(), arguments=["--tls-dir", "certs"])
    assert state.tls_dir(cluster.member("m1")) == str(project / "certs")


@pytest.mark.slow
def test_sidecars_start_without_the_folder_of_up(cluster: DevCluster) -> None:
    cluster.up(1)
    cluster.files.save(replace(cluster.files.load(), worker_directory=str(Path("gone").resolve())))
    assert dev("add").exit_code == 0


@pytest.mark.slow
def test_a_deleted_current_folder_is_named(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.up(1)
    gone = Path("gone").resolve()
    gone.mkdir()
    monkeypatch.chdir(gone)
    gone.rmdir()
    for words in (["down"], ["up"], ["up", "--dir", str(gone.with_name("other"))]):
        assert "the current folder has been deleted" in dev(*words).stderr
    assert "restart --dir" in dev("kill", "m1", "--dir", str(cluster.files.directory)).stdout
