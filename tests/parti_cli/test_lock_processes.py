"""What `parti lock` does to the processes of its command, and what it leaves to them."""

import contextlib
import os
import pty
import shutil
import signal
import subprocess
import sys
from types import SimpleNamespace

import pytest

from parti import Client
from parti.testing import FakeSidecar
from parti_cli.commands.lock import _stop_children
from parti_cli.dev.launching import import_path_environment
from parti_cli.dev.processes import identify, is_running
from tests.support.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /proc"),
    pytest.mark.skipif(not shutil.which("setsid"), reason="needs setsid"),
]

# `./child NAME` notes its id in the file NAME, and runs for as long as that file exists.
CHILD = '#!/bin/sh\necho $$ >"$1.new"; mv "$1.new" "$1"\nwhile [ -e "$1" ]; do sleep 0.1; done\n'
# The child's parent waits, has exited, or defers the signal; or the child has its own session.
FAMILY = "(./child orphan &); setsid ./child session & (trap : TERM; ./child nested) | ./child pipe"
CHILDREN = ["orphan", "session", "nested", "pipe"]
DAEMON = "(setsid ./child daemon &)"


class Rig(contextlib.ExitStack):
    def __init__(self, sidecar, folder):
        super().__init__()
        self.sidecar, self.folder = sidecar, folder
        (folder / "child").write_text(CHILD)
        (folder / "child").chmod(0o755)

    def start(self, script, *, before=(), ttl="3600", **streams):
        lock = [sys.executable, "-m", "parti_cli.main", "lock", "l", "--addr", self.sidecar.address]
        command = [*before, *lock, "--ttl", ttl, "--", "sh", "-c", script]
        log = self.enter_context((self.folder / "log").open("w"))
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log} | streams
        environment = os.environ | import_path_environment()
        with contextlib.ExitStack() as restore:
            for number in (signal.SIGHUP, signal.SIGINT):  # the tests may run in the background
                restore.callback(signal.signal, number, signal.signal(number, signal.SIG_DFL))
            process = subprocess.Popen(command, cwd=self.folder, env=environment, **streams)
        self.process = self.enter_context(process)
        self.callback(process.kill)

    async def children(self, *names):
        paths = [self.folder / name for name in names]
        for path in paths:
            self.callback(path.unlink, missing_ok=True)
        await until(lambda: all(path.exists() for path in paths), f"the start of {names}")
        return [identify(int(path.read_text())) for path in paths]

    async def exit_code(self):
        await until(lambda: self.process.poll() is not None, "the end of parti lock")
        return self.process.returncode

    @property
    def is_held(self):
        return bool(self.sidecar.store.store.lock(b"l").session)

    @property
    def log(self):
        return (self.folder / "log").read_text()


@pytest.fixture
async def rig(tmp_path):
    async with FakeSidecar() as sidecar:
        with Rig(sidecar, tmp_path) as created:
            yield created


@pytest.mark.parametrize("cause", ["loss", signal.SIGTERM])
async def test_the_children_of_a_stopped_command_end_but_no_others(rig, cause):
    shell = ["sh", "-c", './child inherited & exec "$@"', "sh"]
    ttl = "9" if cause == "loss" else "3600"
    rig.start(f"{DAEMON}; {FAMILY}; touch continued", before=shell, ttl=ttl)
    children, others = await rig.children(*CHILDREN), await rig.children("daemon", "inherited")
    if cause == "loss":
        rig.sidecar.store.expire_sessions()
        assert await rig.exit_code() == 1
        assert "the command was stopped" in rig.log
    else:
        rig.process.send_signal(cause)
        await until(lambda: not rig.is_held)
        assert not any(map(is_running, children))
        assert await rig.exit_code() == 128 + cause
    assert not any(map(is_running, children))
    assert all(map(is_running, others))
    assert not (rig.folder / "continued").exists()


async def test_a_child_that_ignores_sigterm_is_killed_before_the_release(rig):
    rig.start("(trap '' TERM; ./child stubborn); true")
    [child] = await rig.children("stubborn")
    rig.process.terminate()
    await until(lambda: not rig.is_held)
    assert not is_running(child)


@pytest.mark.parametrize(
    "end", ["saved", "second signal", pytest.param("loss", marks=pytest.mark.long)]
)
async def test_a_child_that_shuts_down_may_finish_while_the_lock_is_held(rig, end):
    """It ignores further signals, as many programs do once they are shutting down."""
    (rig.folder / "server").write_text(
        """trap 'trap "" TERM; ./child saving; touch saved; exit' TERM; ./child serving & wait"""
    )
    rig.start("sh server; true", ttl="9" if end == "loss" else "3600")
    await rig.children("serving")
    rig.process.terminate()
    [saving] = await rig.children("saving")
    await until(lambda: "another SIGTERM" in rig.log, "the end of the usual grace period")
    assert rig.is_held
    if end == "saved":
        (rig.folder / "saving").unlink()
    elif end == "loss":
        rig.sidecar.store.expire_sessions()
    else:
        rig.process.terminate()
    assert await rig.exit_code() == 128 + signal.SIGTERM
    assert not is_running(saving)
    assert (rig.folder / "saved").exists() == (end == "saved")
    assert ("was lost" in rig.log) == (end == "loss")


@pytest.mark.parametrize(("later_s", "waits"), [(0.5, True), (1.5, False)])
async def test_a_signal_to_the_process_and_one_to_its_group_count_once(later_s, waits):
    times, answers = [100.0], []

    async def stop(_process, _grace_s, may_wait):
        times.append(100.0 + later_s)
        answers.append(may_wait())

    async with (
        FakeSidecar() as sidecar,
        Client(sidecar.address) as client,
        client.lock("l") as held,
    ):
        await _stop_children(held, None, SimpleNamespace(stop=stop), times)
    assert answers == [waits]


@pytest.mark.alone
@pytest.mark.parametrize("cause", [pytest.param("loss", marks=pytest.mark.long), "SIGTERM"])
async def test_a_command_may_start_programs_to_clean_up(rig, cause):
    script = "trap 'sleep 0.3 && touch cleaned; exit 7' TERM; ./child one & wait"
    rig.start(script, ttl="9" if cause == "loss" else "3600")
    await rig.children("one")
    rig.sidecar.store.expire_sessions() if cause == "loss" else rig.process.terminate()
    assert await rig.exit_code() == (1 if cause == "loss" else 7)
    assert (rig.folder / "cleaned").exists()


@pytest.mark.parametrize(
    ("trap", "number", "code"),
    [
        ("trap 'exit 3' HUP", signal.SIGHUP, 3),
        ("trap 'exit 143' TERM", signal.SIGTERM, 143),
        ("true", signal.SIGHUP, 129),  # as when a terminal closes, which `nohup` must survive
    ],
)
async def test_a_handled_signal_or_a_hangup_leaves_background_processes(rig, trap, number, code):
    """Meanwhile, the command's orphans do not pile up as zombies."""
    rig.start(f"{trap}; (./child brief &); ./child kept & wait")
    brief, kept = await rig.children("brief", "kept")
    (rig.folder / "brief").unlink()
    await until(lambda: identify(brief.pid) != brief, "the orphan's collection")
    rig.process.send_signal(number)
    assert await rig.exit_code() == code
    assert is_running(kept)


async def test_an_interactive_command_has_the_terminal_and_decides_about_ctrl_c(rig):
    keyboard, terminal = pty.openpty()
    for descriptor in (keyboard, terminal):
        rig.callback(os.close, descriptor)
    script = "read a </dev/tty; trap 'read b; exit $((a + b))' INT; ./child one"
    rig.start(script, before=["setsid", "--ctty"], stdin=terminal)
    os.write(keyboard, b"40\n")
    [child] = await rig.children("one")
    os.write(keyboard, b"\x03")
    await until(lambda: not is_running(child))
    assert rig.is_held
    os.write(keyboard, b"2\n")
    assert await rig.exit_code() == 42
    assert not rig.is_held
