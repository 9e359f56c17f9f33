"""The exit codes of `parti` and the hints in its error messages."""

import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc
import pytest
from click.testing import Result

from parti_cli.commands import messages
from parti_cli.dev.launching import import_path_environment
from parti_proto import app_pb2, errors_pb2
from tests.parti_cli.command_process import parti
from tests.parti_cli.fakes import FakeCluster, served

Run = Callable[..., Result]


@pytest.fixture
def silent_port() -> Iterator[str]:
    """An address that accepts connections but never answers, like a frozen process."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


@pytest.fixture
def closed_port() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


@pytest.mark.slow
def test_ok_is_0(cluster: FakeCluster) -> None:
    with served(cluster) as address:
        ended = parti("members", "--addr", address)
    assert (ended.returncode, ended.stderr) == (0, "")


@pytest.mark.slow
def test_a_refusal_is_1_and_gives_reason_and_advice(cluster: FakeCluster) -> None:
    detail = errors_pb2.ErrorDetail(reason=errors_pb2.REASON_NO_LEADER, message="no leader")
    cluster.refusal = (grpc.StatusCode.UNAVAILABLE, detail)
    with served(cluster) as address:
        ended = parti("members", "--addr", address)
    assert ended.returncode == 1
    assert ended.stderr.startswith("parti: NO_LEADER: no leader\n")
    assert "voters" in ended.stderr


def test_lock_reports_a_refusal_like_other_commands(run: Run, cluster: FakeCluster) -> None:
    detail = errors_pb2.ErrorDetail(reason=errors_pb2.REASON_NOT_READY, message="no table yet")
    cluster.refusal = (grpc.StatusCode.UNAVAILABLE, detail)
    ended = run("lock", "l", "--", "true")
    assert ended.exit_code == 1
    assert "NOT_READY: no table yet" in ended.stderr
    assert "parti bootstrap" in ended.stderr


def test_wrong_usage_is_2() -> None:
    ended = parti("nonsense")
    assert ended.returncode == 2
    assert "Usage:" in ended.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("ping",),
        ("ping", "-1"),
        ("ping", "0", "--partition", "1"),
        ("members", "-o", "xml"),
        ("drain", "m1", "--x"),
    ],
)
def test_wrong_usage_of_a_command_is_2(run: Run, arguments: tuple[str, ...]) -> None:
    ended = run(*arguments)
    assert ended.exit_code == 2
    assert "Usage:" in ended.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("send", "x", "--partition"),
        ("locate", "--partition"),
        ("explain",),
        ("ping",),
        ("kv", "cas", "k", "v", "--expect"),
        ("kv", "delete", "k", "--expect"),
        ("kv", "watch", "--after"),
    ],
)
def test_a_number_out_of_range_is_2(run: Run, arguments: tuple[str, ...]) -> None:
    ended = run(*arguments, str(2**64 - 1))
    assert ended.exit_code == 2
    assert "is not in the range" in ended.stderr


@pytest.mark.parametrize(
    "arguments", [("member", "set", "m2", "--zone"), ("bootstrap", "--cluster-id")]
)
def test_text_that_is_not_utf_8_is_2(run: Run, arguments: tuple[str, ...]) -> None:
    ended = run(*arguments, "a\udcff")
    assert ended.exit_code == 2
    assert "'a\\udcff' is not UTF-8" in ended.stderr


@pytest.mark.slow_cases
@pytest.mark.parametrize("command", [("stats",), ("watch",), ("send", "--key", "k", "x")])
def test_an_unreachable_sidecar_is_3(command: tuple[str, ...], closed_port: str) -> None:
    ended = parti(*command, "--addr", closed_port, "--timeout", "5")
    assert ended.returncode == 3
    assert f"at {closed_port}" in ended.stderr
    variable = "PARTI_ADMIN" if command == ("stats",) else "PARTI_ADDRESS"
    assert f"with --addr or {variable}" in ended.stderr
    assert "Traceback" not in ended.stderr


@pytest.mark.parametrize(
    ("command", "meant"),
    [
        (("stats",), "admin API (by default 127.0.0.1:5102) with --addr or PARTI_ADMIN"),
        (("kv", "get", "k"), "app API (by default 127.0.0.1:5100) with --addr or PARTI_ADDRESS"),
        (("lock", "l", "true"), "with --addr or PARTI_ADDRESS"),
    ],
)
def test_another_api_is_3_at_once(
    run: Run, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...], meant: str
) -> None:
    monkeypatch.setattr(time, "sleep", lambda _s: pytest.fail("it waits"))
    server = grpc.server(None, options=[("grpc.so_reuseport", 0)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    ended = run(*command, "--addr", f"127.0.0.1:{port}")
    server.stop(0).wait()
    assert ended.exit_code == 3
    assert "of a parti sidecar, or the sidecar is older" in ended.stderr
    assert meant in ended.stderr


@pytest.mark.parametrize("address", ["localhost:", "::1:5102", "https://localhost:5102"])
def test_an_invalid_address_is_2(run: Run, address: str) -> None:
    ended = run("watch", "--addr", address)
    assert ended.exit_code == 2
    assert f"'{address}' is not a valid sidecar address" in " ".join(ended.stderr.split())


def test_an_address_may_be_written_as_a_url(run: Run, closed_port: str) -> None:
    ended = run("stats", "--addr", f"http://{closed_port}/")
    assert ended.exit_code == 3
    assert f"cannot connect to the admin API at {closed_port}: " in ended.stderr


def test_no_answer_in_time_is_1(run: Run, silent_port: str) -> None:
    result = run("stats", "--addr", silent_port, "--timeout", "0.3")
    assert result.exit_code == 1
    assert "did not answer within 0.3 s" in result.stderr


def test_a_watch_that_does_not_begin_is_1(run: Run, silent_port: str) -> None:
    result = run("watch", "--addr", silent_port, "--timeout", "0.3")
    assert result.exit_code == 1
    assert "did not answer within 0.3 s" in result.stderr


def test_ctrl_c_during_a_watch_is_130(
    run: Run, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    cluster.events = [app_pb2.TableEvent()]
    monkeypatch.setattr(messages, "_print_event", interrupt)
    ended = run("watch")
    assert (ended.exit_code, ended.output) == (130, "\n")


def test_help_imports_neither_grpc_nor_rich() -> None:
    command = "import sys; from parti_cli.main import root; root(['--help'], standalone_mode=False)"
    check = "; print({'grpc', 'rich', 'google', 'yaml'} & set(sys.modules))"
    ended = subprocess.run(
        [sys.executable, "-c", command + check],
        env=import_path_environment() | {"PYTHONSAFEPATH": "1"},
        capture_output=True,
        text=True,
        check=True,
        timeout=30,
    )
    assert "transfer-leader" in ended.stdout
    assert ended.stdout.endswith("set()\n")


@pytest.mark.slow
def test_every_command_has_help(run: Run) -> None:
    listing = parti("--help").stdout.partition("Commands to start with:")[2]
    names = [
        line.split()[0] for line in listing.splitlines() if line.startswith("  ") and line[2] != " "
    ]
    assert len(names) >= 26
    for name in names:
        assert run(name, "--help").exit_code == 0, name


def test_a_script_that_is_not_executable_is_not_reported_as_missing(
    run: Run, tmp_path: Path
) -> None:
    script = tmp_path / "report.sh"
    script.write_text("#!/bin/sh\n")
    ended = run("lock", "nightly", str(script))
    assert ended.exit_code == 1
    assert "it is not executable" in ended.stderr
