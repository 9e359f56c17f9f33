"""`DevCluster`: processes are started, stopped, found again and never leaked."""

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from parti_cli.commands import dev as dev_commands
from parti_cli.dev import launching
from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.launching import import_path_environment
from parti_cli.dev.processes import Process, is_paused, is_running, wait_ended
from parti_cli.errors import DevClusterError
from parti_cli.main import root
from parti_cli.termination import TERMINATION_SIGNALS

_STUB = (sys.executable, str(Path(__file__).parents[1] / "stub_sidecar.py"))
_SLEEPER = (sys.executable, "-c", "import signal; signal.pause()")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[DevCluster]:
    """An owned cluster of stub sidecars that is not started yet."""
    with DevCluster(tmp_path / "dev", sidecar_command=_STUB) as owned:
        yield owned


def processes(cluster: DevCluster) -> list[Process]:
    members = cluster.members()
    both = [member.sidecar for member in members] + [member.worker for member in members]
    return [process for process in both if process is not None]


@pytest.mark.slow
def test_up_bootstraps_the_first_member_and_the_others_join_it(cluster: DevCluster) -> None:
    cluster.up(3, partitions=16, sidecar_arguments=["--mode", "strict"])
    assert cluster.running() == ["m1", "m2", "m3"]
    # The stub repeats its flags as the cluster id.
    first, second = cluster.status("m1").cluster_id, cluster.status("m2").cluster_id
    assert "--bootstrap --partitions 16" in first
    assert "--join" not in first
    assert "--bootstrap" not in second
    assert f"--join {cluster.addresses('m1').peer} " in second
    assert second.endswith("--mode strict")
    assert all(not address.endswith(":0") for address in (cluster.addresses("m3").admin,))


@pytest.mark.slow
def test_close_kills_all_processes_and_deletes_the_state(cluster: DevCluster) -> None:
    cluster.up(2, worker=_SLEEPER)
    started = processes(cluster)
    assert len(started) == 4
    cluster.pause("m2")
    cluster.close()
    assert not any(is_running(process) for process in started)
    assert not cluster.files.exists()
    assert cluster.files.log("m1", "sidecar").exists()


@pytest.mark.slow
def test_a_second_cluster_in_the_same_directory_is_refused(cluster: DevCluster) -> None:
    cluster.up(1)
    with pytest.raises(DevClusterError, match="already"):
        cluster.up(1)
    assert cluster.running() == ["m1"]


@pytest.mark.slow
def test_add_and_remove(cluster: DevCluster) -> None:
    cluster.up(1)
    assert cluster.add(sidecar_arguments=["--zone", "z2"]) == "m2"
    assert cluster.status("m2").cluster_id.endswith("--zone z2")
    gone = cluster.member("m2").sidecar
    cluster.remove("m2")  # the stub m1 lists only itself, so m2 counts as removed
    assert gone is not None
    assert not is_running(gone)
    assert not cluster.files.member_directory("m2").exists()
    assert cluster.add() == "m3", "a name is never used twice"


@pytest.mark.slow
def test_a_member_is_removed_though_another_one_is_frozen(cluster: DevCluster) -> None:
    cluster.up(3)
    cluster.pause("m1")
    frozen = cluster.member("m1").sidecar
    assert frozen is not None
    while not is_paused(frozen):
        time.sleep(0.01)
    cluster.remove("m2")
    assert [member.name for member in cluster.members()] == ["m1", "m3"]


def test_sigterm_makes_up_roll_back(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    before = {number: signal.getsignal(number) for number in TERMINATION_SIGNALS}
    undone: list[int | str | None] = []

    def up(*_given: object, **_more: object) -> None:
        try:
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(10)
        except SystemExit as ended:
            undone.append(ended.code)
            raise

    monkeypatch.setattr(DevCluster, "up", up)
    try:
        result = CliRunner().invoke(root, ["dev", "up", "--dir", str(tmp_path)])
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
    assert undone == [result.exit_code] == [128 + signal.SIGTERM]


@pytest.mark.slow
def test_the_last_member_cannot_be_removed(cluster: DevCluster) -> None:
    cluster.up(1)
    with pytest.raises(DevClusterError, match="last running member"):
        cluster.remove("m1")


@pytest.mark.slow
def test_kill_and_restart_keep_addresses_and_disk(cluster: DevCluster) -> None:
    cluster.up(2)
    before = cluster.addresses("m1")
    marker = cluster.files.data_directory("m1") / "marker"
    marker.touch()
    cluster.kill("m1")
    assert cluster.running() == ["m2"]
    cluster.restart("m1")
    assert cluster.running() == ["m1", "m2"]
    assert cluster.addresses("m1") == before
    assert "--bootstrap" not in cluster.status("m1").cluster_id
    assert marker.exists()
    cluster.restart("m1", lose_disk=True)
    assert not marker.exists()


@pytest.mark.slow
def test_start_ended_restarts_all_stopped_processes(cluster: DevCluster) -> None:
    cluster.up(2, worker=_SLEEPER)
    cluster.kill("m1")
    cluster.kill("m2", Part.WORKER)
    cluster.start_ended()
    assert all(is_running(process) for process in processes(cluster))


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "start_again", [lambda cluster: cluster.restart("m2"), lambda cluster: cluster.start_ended()]
)
def test_a_member_whose_start_was_interrupted_is_found(
    cluster: DevCluster,
    monkeypatch: pytest.MonkeyPatch,
    start_again: Callable[[DevCluster], None],
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    cluster.up(1)
    with monkeypatch.context() as patch:
        patch.setattr(launching, "wait_for_addresses", interrupt)
        with pytest.raises(KeyboardInterrupt):
            cluster.add()
    start_again(cluster)
    assert cluster.status("m2").state == "ready"


@pytest.mark.slow
def test_pause_and_resume_one_part(cluster: DevCluster) -> None:
    cluster.up(1, worker=_SLEEPER)
    member = cluster.member("m1")
    assert member.sidecar is not None
    assert member.worker is not None
    cluster.pause("m1", Part.WORKER)
    deadline = time.monotonic() + 10
    while not is_paused(member.worker):
        assert time.monotonic() < deadline
    assert not is_paused(member.sidecar)
    cluster.resume("m1")
    cluster.stop_gracefully("m1")
    assert cluster.running() == []


_REPORTS_AT_SIGTERM = """
import http.client, http.server, os, pathlib, signal, sys

def report(*_arguments):
    sidecar = http.client.HTTPConnection(os.environ["PARTI_URL"].removeprefix("http://"))
    sidecar.request("GET", "/metrics")
    pathlib.Path(sys.argv[1], os.environ["PARTI_MEMBER"]).write_bytes(sidecar.getresponse().read())
    os._exit(0)

signal.signal(signal.SIGTERM, report)
address = "127.0.0.1", int(os.environ["PORT"])
http.server.ThreadingHTTPServer(address, http.server.BaseHTTPRequestHandler).serve_forever()
"""


@pytest.mark.slow
@pytest.mark.process
def test_an_http_server_stops_after_the_handover_and_before_its_sidecar(tmp_path: Path) -> None:
    worker = [sys.executable, "-c", _REPORTS_AT_SIGTERM, str(tmp_path)]
    with DevCluster(tmp_path / "dev") as cluster:
        cluster.up(2, partitions=4, worker=worker, http_path="/messages")
        deadline = time.monotonic() + 30
        while not cluster.status("m2").partitions_owned:
            assert time.monotonic() < deadline
            time.sleep(0.05)
        cluster.pause("m2", Part.WORKER)
        for name in ("m2", "m1"):  # the last member has no successor
            cluster.stop_gracefully(name)
            metrics = (tmp_path / name).read_text()
            assert re.search(r"^parti_partitions_owned 0", metrics, re.MULTILINE)


@pytest.mark.slow
def test_a_stopped_process_cannot_be_paused_or_resumed(cluster: DevCluster) -> None:
    cluster.up(1)
    with pytest.raises(DevClusterError, match="the worker of m1 is not running"):
        cluster.pause("m1", Part.WORKER)
    cluster.kill("m1")
    for change in (cluster.pause, cluster.resume):
        with pytest.raises(DevClusterError, match="m1 is not running"):
            change("m1")


@pytest.mark.slow
def test_a_frozen_member_can_be_stopped_gracefully(cluster: DevCluster) -> None:
    cluster.up(1)
    cluster.pause("m1")
    cluster.stop_gracefully("m1", timeout_s=10)
    assert cluster.running() == []


@pytest.mark.slow
def test_a_sidecar_that_exits_during_startup_shows_its_log(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STUB_FAIL", "the port is taken")
    with pytest.raises(DevClusterError, match="exited during startup") as caught:
        cluster.up(1)
    assert "| the port is taken" in caught.value.hint


@pytest.mark.slow
def test_wait_ready_notices_a_dead_member(cluster: DevCluster) -> None:
    cluster.up(2)
    cluster.kill("m2")
    with pytest.raises(DevClusterError, match="m2 is not running"):
        cluster.wait_ready(timeout_s=30)


@pytest.mark.slow
def test_wait_ready_times_out(cluster: DevCluster) -> None:
    cluster.up(1)
    cluster.pause("m1")
    with pytest.raises(DevClusterError, match="m1 is not ready"):
        cluster.wait_ready(timeout_s=0)


@pytest.mark.slow
def test_the_error_for_an_unknown_member_lists_the_members(cluster: DevCluster) -> None:
    cluster.up(1)
    with pytest.raises(DevClusterError, match="Members: m1"):
        cluster.kill("m7")


@pytest.mark.slow
def test_workers_get_their_sidecar_address_and_sidecars_inherit_no_settings(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PARTI_LEASE_TTL_MS", "1")
    show = "import os; print(os.environ['PARTI_ADDRESS'], os.environ['PARTI_MEMBER'])"
    cluster.up(1, worker=(sys.executable, "-c", show))
    worker = cluster.member("m1").worker
    assert worker is not None
    assert wait_ended(worker, 10)
    log = cluster.files.log("m1", "worker").read_text()
    assert log == f"{cluster.addresses('m1').app} m1\n"
    assert "PARTI_LEASE_TTL_MS" not in import_path_environment()


@pytest.mark.slow
def test_no_process_is_leaked_when_the_owner_is_killed(tmp_path: Path) -> None:
    directory = tmp_path / "dev"
    owner = f"""
import signal
from pathlib import Path
from parti_cli.dev.cluster import DevCluster
with DevCluster(Path({str(directory)!r}), sidecar_command={_STUB!r}) as cluster:
    cluster.up(2, worker={_SLEEPER!r})
    print("up", flush=True)
    signal.pause()
"""
    with subprocess.Popen(
        [sys.executable, "-c", owner], env=import_path_environment(), stdout=subprocess.PIPE
    ) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == b"up\n"
        watched = DevCluster(directory)
        started = processes(watched)
        assert len(started) == 4
        os.kill(running.pid, signal.SIGKILL)
    assert all(wait_ended(process, 10) for process in started)


def dev(directory: Path, command: str, *arguments: str) -> str:
    result = CliRunner().invoke(root, ["dev", command, "--dir", str(directory), *arguments])
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.mark.slow
def test_dev_commands_manage_a_cluster_that_another_program_started(cluster: DevCluster) -> None:
    cluster.up(2, worker=_SLEEPER)
    directory = cluster.files.directory
    assert f"m2 is dead; `parti dev restart --dir {directory} m2`" in dev(directory, "kill", "m2")
    assert "ended" in dev(directory, "status")
    assert '"state": "running"' in dev(directory, "status", "-o", "json")
    assert "the worker of m1 is frozen" in dev(directory, "pause", "m1", "--only", "worker")
    assert dev(directory, "resume", "m1") == "m1 is resumed\n"
    assert "no worker" not in dev(directory, "status"), "its process runs"
    assert "the worker of m1 is dead" in dev(directory, "kill", "m1", "--only", "worker")
    assert '"state": "no worker"' in dev(directory, "status", "-o", "json")
    cluster.files.log("m1", "sidecar").write_text("one\ntwo\nthree\n")
    assert dev(directory, "logs", "m1", "-n", "2") == "two\nthree\n"
    assert dev(directory, "down", "--wipe") == "stopped m1, m2\n"
    assert not cluster.files.member_directory("m1").exists()


@pytest.mark.slow
def test_dev_run_gives_a_program_its_sidecar_and_its_exit_code(cluster: DevCluster) -> None:
    cluster.up(2)
    program = "import os, sys; sys.exit(os.environ['PARTI_MEMBER'])"
    directory = str(cluster.files.directory)
    run = [sys.executable, "-m", "parti_cli.main", "dev", "run", "--dir", directory]
    ended = subprocess.run(
        [*run, "--member", "m2", sys.executable, "-c", program, "--dir", "of its own"],
        env=import_path_environment(),
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )
    assert (ended.returncode, ended.stderr) == (1, "m2\n")


@pytest.mark.parametrize(
    ("arguments", "code", "expected"),
    [
        (("--worker", "no-such-program -x"), 1, "cannot run no-such-program: No such file"),
        (("--worker", "foo 'bar"), 2, "No closing quotation"),
        (("--dir", "/dev/null/below"), 1, "cannot write to /dev/null/below: Not a directory"),
    ],
)
def test_up_names_an_unusable_argument(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    arguments: tuple[str, ...],
    code: int,
    expected: str,
) -> None:
    monkeypatch.setattr(dev_commands, "DevCluster", partial(DevCluster, sidecar_command=_STUB))
    command = ["dev", "up", "-n", "1", "--dir", str(tmp_path), *arguments]
    result = CliRunner().invoke(root, command)
    assert (result.exit_code, expected in result.stderr) == (code, True), result.output
    assert not DevCluster(tmp_path).files.exists()


@pytest.mark.slow
def test_up_leaves_a_cluster_alone_that_was_started_at_the_same_moment(
    cluster: DevCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Late(DevCluster):
        def up(self, members: int, **given: Any) -> None:
            cluster.up(1)
            super().up(members, **given)

    monkeypatch.setattr(dev_commands, "DevCluster", Late)
    result = CliRunner().invoke(root, ["dev", "up", "--dir", str(cluster.files.directory)])
    assert "already" in result.stderr
    assert cluster.running() == ["m1"]


@pytest.mark.slow
def test_workers_ended_omits_a_running_worker(cluster: DevCluster) -> None:
    cluster.up(1, worker=_SLEEPER)
    assert cluster.workers_ended(timeout_s=0.1) == []


@pytest.mark.parametrize("command", [("status",), ("kill", "m1"), ("down",), ("run", "true")])
def test_dev_commands_without_a_cluster_suggest_up(
    tmp_path: Path, command: tuple[str, ...]
) -> None:
    name, *arguments = command
    result = CliRunner().invoke(root, ["dev", name, "--dir", str(tmp_path), *arguments])
    assert result.exit_code == 1
    assert "parti dev up" in result.stderr


@pytest.mark.process
def test_real_sidecars_start_serve_and_come_back(tmp_path: Path) -> None:
    with DevCluster(tmp_path / "dev") as cluster:
        cluster.up(3, partitions=16)
        ids = {cluster.status(name).member_id for name in cluster.running()}
        assert len(ids) == 3
        assert len({cluster.status(name).cluster_id for name in cluster.running()}) == 1
        cluster.kill("m3")
        cluster.restart("m3")
        assert {cluster.status(name).member_id for name in cluster.running()} == ids
