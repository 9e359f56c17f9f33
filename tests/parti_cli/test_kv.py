"""`parti kv` and `parti lock` against a sidecar with the real store."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, TypeVar

import pytest
from click.testing import CliRunner, Result

import parti
from parti_cli.lock import exec_child
from parti_cli.lock.exec_child import CANNOT_RUN
from parti_cli.main import root
from tests.parti.real_sidecar import Sidecar, sidecar
from tests.support.layout import SOURCE_FOLDERS
from tests.support.waiting import wait_until

ROOT = Path(__file__).parents[2]
WAIT_S = 20.0
T = TypeVar("T")


class Served:
    """A sidecar that runs on a thread of its own."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self._stack = AsyncExitStack()
        self.sidecar: Sidecar | None = None

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(WAIT_S)

    def start(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._thread.start()
        self.sidecar = self.run(self._stack.enter_async_context(sidecar(monkeypatch)))

    def stop(self) -> None:
        self.run(self._stack.aclose())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(WAIT_S)
        self.loop.close()

    @property
    def running(self) -> Sidecar:
        assert self.sidecar is not None
        return self.sidecar

    @property
    def environment(self) -> dict[str, str]:
        path = os.pathsep.join(str(ROOT / folder) for folder in (*SOURCE_FOLDERS, "."))
        return os.environ | {"PARTI_ADDRESS": self.running.address, "PYTHONPATH": path}


@pytest.fixture
def served(monkeypatch: pytest.MonkeyPatch) -> Iterator[Served]:
    made = Served()
    made.start(monkeypatch)
    try:
        yield made
    finally:
        made.stop()


@pytest.fixture
def run(served: Served) -> Callable[..., Result]:
    def invoke(*arguments: str, stdin: bytes | None = None) -> Result:
        environment = {"PARTI_ADDRESS": served.running.address}
        return CliRunner().invoke(root, ("kv", *arguments), input=stdin, env=environment)

    return invoke


def test_put_get_delete(run: Callable[..., Result]) -> None:
    assert run("put", "k", "v").output == "revision 1\n"
    assert run("get", "k").stdout_bytes == b"v"
    assert run("get", "k", "--stale").stdout_bytes == b"v"
    document = json.loads(run("get", "k", "-o", "json").stdout)
    assert document == {"key": "k", "value": "v", "revision": 1, "created": 1}
    assert json.loads(run("delete", "k", "-o", "json").stdout) == {"revision": 2}
    for command in ("get", "delete"):
        missing = run(command, "k")
        assert missing.exit_code == 1
        assert "there is no key k" in missing.stderr


def test_values_may_be_any_bytes(run: Callable[..., Result]) -> None:
    run("put", "k", "-", stdin=b"\xff\0")
    assert run("get", "k").stdout_bytes == b"\xff\0"
    assert json.loads(run("get", "k", "-o", "json").stdout)["value_base64"] == "/wA="
    assert run("list").stdout.splitlines()[1].split() == ["k", "1", r"\xff\x00"]


def test_arguments_may_be_any_bytes(run: Callable[..., Result], served: Served) -> None:
    run("put", "a\udcff", "\udcfe")
    assert served.running.value(b"a\xff") == b"\xfe"
    assert json.loads(run("get", "a\udcff", "-o", "json").stdout)["key_base64"] == "Yf8="
    assert run("list", "a\udcff", "--keys-only").stdout.splitlines()[1].split() == [r"a\xff", "1"]
    assert run("delete", "a\udcff").exit_code == 0
    assert "there is no key a" in run("get", "a\udcff").stderr


def test_compare_and_set(run: Callable[..., Result]) -> None:
    assert run("cas", "k", "v", "--expect", "0").exit_code == 0
    refused = run("cas", "k", "v", "--expect", "0")
    assert refused.exit_code == 1
    assert "k is at revision 1" in refused.stderr
    assert run("delete", "k", "--expect", "2").exit_code == 1
    assert run("delete", "k", "--expect", "1").exit_code == 0
    assert "there is no key k" in run("cas", "k", "v", "--expect", "5").stderr


def test_list_goes_through_all_pages(run: Callable[..., Result], served: Served) -> None:
    async def fill() -> None:
        async with parti.Client(served.running.address) as client:
            await asyncio.gather(*(client.kv.put(f"a/{n:04}", "v") for n in range(1_100)))
            await client.kv.put("b", "w")

    served.run(fill())
    lines = run("list", "a/", "--keys-only", "-o", "json").stdout.splitlines()
    assert [json.loads(line)["key"] for line in lines] == [f"a/{n:04}" for n in range(1_100)]
    assert run("list", "b").stdout.splitlines() == ["KEY  REVISION  VALUE", "b    1101      w"]


@pytest.mark.slow
def test_watch_prints_changes(served: Served, run: Callable[..., Result]) -> None:
    run("put", "a", "1")
    run("put", "b", "1")
    run("delete", "a")
    command = [sys.executable, "-m", "parti_cli.main", "kv", "watch", "--after", "0"]
    for more, expected in (
        ((), ["1: a = 1", "2: b = 1", "3: a deleted"]),
        (
            ("a", "-o", "json"),
            [
                '{"revision": 1, "key": "a", "value": "1"}',
                '{"revision": 3, "key": "a", "deleted": true}',
            ],
        ),
    ):
        process = subprocess.Popen(
            [*command, *more], stdout=subprocess.PIPE, env=served.environment, text=True
        )
        with process:
            assert process.stdout is not None
            assert [process.stdout.readline().rstrip() for _ in expected] == expected
            process.terminate()


# --- parti lock -------------------------------------------------------------------------------


def start_lock(
    served: Served, *arguments: str, on_hangup: signal.Handlers = signal.SIG_DFL
) -> subprocess.Popen[str]:
    before = signal.signal(signal.SIGHUP, on_hangup)  # the tests may run under nohup
    try:
        return subprocess.Popen(
            [sys.executable, "-m", "parti_cli.main", "lock", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=served.environment,
            text=True,
        )
    finally:
        signal.signal(signal.SIGHUP, before)


def finish(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    try:
        out, err = process.communicate(timeout=WAIT_S)
    finally:
        process.kill()
    return process.returncode, out, err


@pytest.mark.slow
def test_lock_runs_a_command_and_exits_with_its_code(served: Served) -> None:
    script = "echo $PARTI_LOCK_NAME $PARTI_LOCK_TOKEN; exit 7"
    code, out, _ = finish(start_lock(served, "l", "--", "sh", "-c", script))
    assert code == 7
    assert out.split() == ["l", "1"]
    wait_until(lambda: not served.running.store.locks.queues)


@pytest.mark.slow_cases
@pytest.mark.parametrize("words", ["-sh x", "-h db", "-o out -o table", "-s --all x"])
def test_the_command_keeps_its_short_options_without_two_hyphens(
    served: Served, words: str
) -> None:
    process = start_lock(served, "-otable", "l", "--ttl=5", "echo", *words.split())
    assert finish(process) == (0, f"{words}\n", "")


@pytest.mark.slow
def test_a_lock_option_after_the_command_is_consumed_with_a_note(served: Served) -> None:
    code, out, err = finish(start_lock(served, "l", "echo", "--timeout", "30", "x", "--", "--ttl"))
    assert (code, out) == (0, "x --ttl\n")
    assert err == "parti: consumed --timeout; write `-- echo` to pass it on\n"
    code, _, err = finish(start_lock(served, "l", "echo", "--ttl"))
    assert code == 2
    assert "requires an argument" in err


@pytest.mark.slow
def test_the_name_of_a_lock_may_be_any_bytes(served: Served) -> None:
    assert finish(start_lock(served, "\udcff", "--", "true")) == (0, "", "")


@pytest.mark.slow
def test_lock_waits_for_the_holder_unless_limited_by_an_option(served: Served) -> None:
    first = start_lock(served, "l", "--", "sleep", "60")
    wait_until(lambda: served.running.store.lock(b"l").session)
    code, _, err = finish(start_lock(served, "l", "--no-wait", "--", "true"))
    assert code == 1
    assert "another client holds the lock l" in err
    code, _, err = finish(start_lock(served, "l", "--wait", "0.2", "--", "true"))
    assert code == 1
    second = start_lock(served, "l", "--", "true")
    wait_until(lambda: served.running.store.lock(b"l").waiting)
    first.send_signal(signal.SIGTERM)
    assert finish(first)[0] == 128 + signal.SIGTERM
    assert finish(second)[0] == 0


@pytest.mark.slow
def test_a_timeout_without_a_quorum_is_not_reported_as_a_held_lock(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("open_session", "read"):  # as without a quorum
        monkeypatch.setattr(served.running.kv, name, lambda *_call: None)
    code, _, err = finish(start_lock(served, "l", "--wait", "0.2", "--", "true"))
    assert code == 1
    assert "timed out acquiring the lock l" in err


@pytest.mark.slow_cases
@pytest.mark.parametrize("limits", [("--wait", "0.3"), ("--no-wait", "--timeout", "0.5")])
def test_a_timeout_on_a_free_lock_is_not_reported_as_a_held_lock(
    served: Served, monkeypatch: pytest.MonkeyPatch, limits: tuple[str, ...]
) -> None:
    monkeypatch.setattr(served.running.kv, "open_session", lambda *_call: None)
    code, _, err = finish(start_lock(served, "l", *limits, "--", "true"))
    assert code == 1
    assert "the lock l, which is free now" in err


@pytest.mark.slow_cases
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_signal_while_waiting_leaves_the_lock_queue(
    served: Served, number: signal.Signals
) -> None:
    first = start_lock(served, "l", "--", "sleep", "60")
    wait_until(lambda: served.running.store.lock(b"l").session)
    second = start_lock(served, "l", "--ttl", "3600", "--", "true")
    wait_until(lambda: served.running.store.lock(b"l").waiting)
    second.send_signal(number)
    assert finish(second) == (128 + number, "", "")
    wait_until(lambda: not served.running.store.lock(b"l").waiting)
    first.send_signal(signal.SIGTERM)
    finish(first)


@pytest.mark.slow
def test_a_command_whose_lock_is_lost_is_killed(served: Served) -> None:
    script = "trap '' TERM; echo begun; while :; do sleep 0.1; done"
    process = start_lock(served, "l", "--ttl", "3", "--", "sh", "-c", script)
    assert process.stdout is not None
    assert process.stdout.readline() == "begun\n"
    served.run(served.running.close())
    code, _, err = finish(process)
    assert code == 1
    assert "the lock l was lost" in err
    served.run(served.running.open())


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux's parent-death signal")
def test_a_command_dies_when_parti_lock_is_killed(served: Served) -> None:
    script = "trap '' TERM INT HUP; echo $$; while :; do sleep 0.1; done"
    process = start_lock(served, "l", "--ttl", "3", "--", "sh", "-c", script)
    assert process.stdout is not None
    command = Path("/proc") / process.stdout.readline().strip() / "cmdline"
    assert b"sleep" in command.read_bytes()

    def gone() -> bool:
        try:
            return not command.read_bytes()
        except FileNotFoundError, ProcessLookupError:
            return True

    process.kill()
    wait_until(gone)
    finish(process)
    wait_until(lambda: not served.running.store.locks.queues)


@pytest.mark.slow
def test_an_exec_failure_is_reported(served: Served, tmp_path: Path) -> None:
    program = tmp_path / "program"
    program.write_bytes(b"\x7fELF that is none")
    program.chmod(0o755)
    code, _, err = finish(start_lock(served, "l", "--", str(program)))
    assert code == CANNOT_RUN
    assert f"cannot run {program}: Exec format error" in err
    wait_until(lambda: not served.running.store.locks.queues)


def test_a_command_does_not_start_if_its_parent_is_already_dead(tmp_path: Path) -> None:
    begun = tmp_path / "begun"
    wrapper = [sys.executable, "-I", "-S", exec_child.__file__, str(os.getpid() + 1)]
    ended = subprocess.run([*wrapper, "touch", str(begun)], check=False, timeout=WAIT_S)
    assert ended.returncode == -signal.SIGKILL
    assert not begun.exists()


def test_a_missing_program_is_reported_before_the_lock_is_requested() -> None:
    command = ("lock", "l", "--addr", "127.0.0.1:1", "--", "/no/such/program")
    ended = CliRunner().invoke(root, command)
    assert ended.exit_code == 1
    assert "cannot run /no/such/program" in ended.stderr


@pytest.mark.slow
def test_lock_without_a_sidecar_exits_with_3(served: Served) -> None:
    code, _, err = finish(
        start_lock(served, "l", "--addr", "127.0.0.1:1", "--timeout", "0.5", "--", "true")
    )
    assert code == 3
    assert "cannot connect" in err


@pytest.mark.slow
def test_a_pipe_ends_under_a_lock_as_in_a_shell(served: Served) -> None:
    ended = finish(start_lock(served, "l", "--", "sh", "-c", "yes | head -n 1"))
    assert ended == (0, "y\n", "")


@pytest.mark.slow
def test_a_lock_under_nohup_outlasts_its_terminal(served: Served) -> None:
    script = "kill -HUP $PPID $$; echo alive"
    process = start_lock(served, "l", "--", "sh", "-c", script, on_hangup=signal.SIG_IGN)
    assert finish(process) == (0, "alive\n", "")


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("first_line", "cause"),
    [
        (b"#!/bin/sh\r\n", "CRLF"),
        (b"#!/usr/bin/env sh\r\n", "CRLF"),
        (b"\xef\xbb\xbf#!/bin/sh\n", "byte order mark"),
        (b"#!/moved/bin/python -u\n", "/moved/bin/python, which does not exist"),
    ],
)
def test_a_broken_shebang_line_is_diagnosed(
    served: Served, tmp_path: Path, first_line: bytes, cause: str
) -> None:
    script = tmp_path / "script"
    script.write_bytes(first_line)
    script.chmod(0o755)
    code, _, err = finish(start_lock(served, "l", "--", str(script)))
    assert cause in err
    assert code == (127 if b"env" in first_line else 126)
