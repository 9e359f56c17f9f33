"""`parti dev`: run a local cluster of real processes, with its state in a directory."""

from __future__ import annotations

import shlex
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict
from functools import partial, wraps
from pathlib import Path
from types import FrameType
from typing import Any, Never

import click

from parti_cli import output
from parti_cli.commands.backup import restore_option
from parti_cli.dev.cluster import START_TIMEOUT_S, STOP_TIMEOUT_S, DevCluster, Part
from parti_cli.dev.launching import application_environment, log_tail
from parti_cli.dev.logs import PARTS, check_members, show_logs
from parti_cli.dev.processes import is_paused, is_running
from parti_cli.dev.settings import extra_stop_s, sidecar_flags
from parti_cli.dev.state import DEFAULT_DIRECTORY, MemberState, nearest_directory
from parti_cli.errors import CliError, DevClusterError, ExitCode
from parti_cli.lock.exec_child import become
from parti_cli.lock.shebang import explain_script
from parti_cli.params.numbers import Whole
from parti_cli.params.paths import HomePath
from parti_common.extras import extra_missing, missing_packages

__all__ = ["dev"]

_LOG_LINES = 20
TERMINATION_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

_part_option = click.option(
    "--only",
    "part",
    type=click.Choice([Part.SIDECAR.value, Part.WORKER.value]),
    help="Only this process of the member; default: both.",
)


@click.group()
@click.pass_context
def dev(context: click.Context) -> None:
    """A local cluster of real processes, for development.

    MEMBER is m1, m2... as `parti dev status` shows them. The commands also find the cluster from
    any folder below the one where it was started.
    """
    for number in TERMINATION_SIGNALS:
        before = signal.getsignal(number)
        # Keep SIGHUP ignored under nohup. Handle SIGINT even if it is ignored, as it is for a
        # script's background jobs: an interrupted start must be rolled back there too.
        if number != signal.SIGHUP or before is not signal.SIG_IGN:
            signal.signal(number, _on_termination)
            context.call_on_close(partial(_restore, number, before))


def _restore(number: int, before: signal.Handlers | Callable[..., Any] | int | None) -> None:
    # otherwise the program is exiting and signals stay ignored
    if signal.getsignal(number) is _on_termination:
        signal.signal(number, before)


def _on_termination(number: int, _frame: FrameType | None) -> Never:
    """Handle a termination signal by raising, and ignore further ones so that cleanup completes."""
    for each in TERMINATION_SIGNALS:
        signal.signal(each, signal.SIG_IGN)
    if number == signal.SIGINT:
        raise KeyboardInterrupt
    sys.exit(128 + number)


@contextmanager
def _note_on_interrupt(text: str) -> Iterator[None]:
    try:
        yield
    except (KeyboardInterrupt, SystemExit):
        output.note(f"interrupted: {text}")
        raise


def _on_cluster_in(
    find: Callable[[], Path],
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Return a decorator that adds `--dir` (default: `find()`) and passes that cluster first."""

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        @click.option(
            "--dir",
            "directory",
            type=HomePath(file_okay=False, path_type=Path),
            envvar="PARTI_DEV_DIR",
            help="Where the cluster keeps its data and logs; or PARTI_DEV_DIR.  "
            f"[default: {DEFAULT_DIRECTORY}]",
        )
        @wraps(command)
        def on_cluster(*, directory: Path | None, **given: Any) -> None:
            command(DevCluster(directory or find(), on_progress=output.note), **given)

        return on_cluster

    return decorate


_in_new_directory = _on_cluster_in(lambda: DEFAULT_DIRECTORY)
_in_directory = _on_cluster_in(nearest_directory)
_in_directory_with_logs = _on_cluster_in(partial(nearest_directory, remains_count=True))


@dev.command()
@click.option("-n", "--members", type=Whole(1, 50), default=3, show_default=True)
@click.option("--partitions", type=Whole(1, 65536), default=64, show_default=True)
@click.option("--worker", default="", metavar="CMD", help="Run this command beside every sidecar.")
@click.option(
    "--http",
    "http_path",
    is_flag=False,
    flag_value="/messages",
    metavar="[PATH]",
    help="The worker is an HTTP server: it listens on $PORT and gets each message as a POST to "
    "PATH, by default /messages.",
)
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="A setting for every sidecar, such as worker_order=key; may be repeated.",
)
@click.option(
    "--reload",
    is_flag=True,
    help="Restart the workers when a Python file below this folder, or a file named in CMD, "
    "changes.",
)
@click.option(
    "--base-port",
    type=Whole(0, 65000),
    default=0,
    help="m1 uses this port (app) and the next three (peer, admin, http), m2 ten higher, and "
    "so on; default: free ports.",
)
@click.option(
    "--tls",
    is_flag=True,
    help="Encrypt traffic between members, with a certificate generated by openssl.",
)
@restore_option
@_in_new_directory
def up(  # noqa: PLR0913 - one for each option
    cluster: DevCluster,
    members: int,
    partitions: int,
    worker: str,
    base_port: int,
    *,
    http_path: str | None,
    settings: tuple[str, ...],
    reload: bool,
    tls: bool,
) -> None:
    """Start a new cluster and wait until it is ready.

    The worker finds its sidecar through PARTI_ADDRESS. If a worker exits immediately, the exit code
    is 1 and the cluster keeps running. Ctrl-C stops the processes started so far.
    """
    try:
        command = shlex.split(worker)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--worker") from None
    missing = missing_packages("sidecar")
    if missing:
        raise DevClusterError(extra_missing("sidecar", missing))
    if (reload or http_path) and not command:
        raise click.UsageError(f"{'--reload' if reload else '--http'} needs a --worker")
    if command:
        explain_script(command[0])
    with _note_on_interrupt("the new cluster was stopped"):
        cluster.up(
            members,
            partitions=partitions,
            worker=command,
            http_path=f"/{http_path.removeprefix('/')}" if http_path else "",
            sidecar_arguments=sidecar_flags(settings),
            reload=reload,
            base_port=base_port,
            tls=tls,
        )
        try:
            ended = cluster.workers_ended()
            _print_status(cluster)
        except (KeyboardInterrupt, SystemExit):
            cluster.close()
            raise
    tries = [("run", "-- python app.py"), ("add", ""), ("kill", "m1")]
    if command and not reload:
        tries.append(("reload", ""))
    output.note("Try: " + "; ".join(cluster.files.command(*each) for each in tries))
    _fail_if_workers_exited(cluster, ended)


@dev.command()
@click.option("-o", "--output", "form", type=click.Choice(["table", "json"]), default="table")
@_in_directory
def status(cluster: DevCluster, form: str) -> None:
    """Show the members with their processes and addresses.

    JSON: [{name, sidecar, worker, state, partitions_owned, addresses: {app, peer, admin, http}}];
    sidecar and worker are {pid, state} with state running, paused or ended, or null.
    """
    if form == "table":
        _print_status(cluster)
        return
    document = []
    for member in cluster.members():
        state, owned = _reported(cluster, member)
        document.append(
            {
                "name": member.name,
                "sidecar": _process_json(member, Part.SIDECAR),
                "worker": _process_json(member, Part.WORKER),
                "state": state,
                "partitions_owned": owned,
                "addresses": asdict(member.addresses),
            }
        )
    output.document(document)


@dev.command()
@_in_directory
def add(cluster: DevCluster) -> None:
    """Start one more member and wait until it is ready."""
    with _suggest_status_on_interrupt(cluster):
        _note_missing_quorum(cluster)
        name = cluster.add()
    click.echo(name)
    _fail_if_workers_exited(cluster, cluster.workers_ended([name]))


@dev.command()
@click.argument("member")
@_in_directory
def remove(cluster: DevCluster, member: str) -> None:
    """Drain MEMBER, remove it from the cluster, stop it and delete its data."""
    with _suggest_status_on_interrupt(cluster):
        _note_missing_quorum(cluster, member)
        cluster.remove(member, STOP_TIMEOUT_S + extra_stop_s(cluster.files))
    click.echo(f"{member} is gone")


@dev.command()
@click.argument("member")
@_part_option
@_in_directory
def kill(cluster: DevCluster, member: str, part: str | None) -> None:
    """Kill -9 MEMBER, as if its machine had died."""
    cluster.kill(member, _part(part))
    back = cluster.files.command("restart", member)
    click.echo(f"{_named(member, part)} is dead; `{back}` brings it back")


@dev.command()
@click.argument("member")
@_part_option
@_in_directory
def pause(cluster: DevCluster, member: str, part: str | None) -> None:
    """Freeze MEMBER (SIGSTOP).

    A worker frozen alone keeps its partitions, as at a breakpoint. To see them move, start the
    cluster with --set worker_silence_ms=5s.
    """
    cluster.pause(member, _part(part))
    back = cluster.files.command("resume", member)
    click.echo(f"{_named(member, part)} is frozen; `{back}` resumes it")


@dev.command()
@click.argument("member")
@_part_option
@_in_directory
def resume(cluster: DevCluster, member: str, part: str | None) -> None:
    """Resume a frozen MEMBER (SIGCONT)."""
    cluster.resume(member, _part(part))
    click.echo(f"{_named(member, part)} is resumed")


@dev.command()
@click.argument("member")
@_in_directory
def stop(cluster: DevCluster, member: str) -> None:
    """Stop MEMBER gracefully: it hands over its partitions first."""
    with _suggest_status_on_interrupt(cluster):
        _note_missing_quorum(cluster, member)
        cluster.stop_gracefully(member, STOP_TIMEOUT_S + extra_stop_s(cluster.files))
    back = cluster.files.command("restart", member)
    click.echo(f"{member} has stopped; `{back}` brings it back")


@dev.command()
@click.argument("member", required=False)
@click.option("--lose-disk", is_flag=True, help="Delete its data first: it joins as a new member.")
@_in_directory
def restart(cluster: DevCluster, member: str | None, *, lose_disk: bool) -> None:
    """Restart MEMBER, stopping it gracefully if it runs; without MEMBER, start all stopped
    members.
    """
    if member is None and lose_disk:
        raise click.UsageError("--lose-disk needs a MEMBER")
    with _suggest_status_on_interrupt(cluster):
        if member is not None:
            _note_missing_quorum(cluster, member)
            timeout_s = START_TIMEOUT_S + extra_stop_s(cluster.files)
            cluster.restart(member, lose_disk=lose_disk, timeout_s=timeout_s)
        else:
            cluster.start_ended(timeout_s=START_TIMEOUT_S)
        ended = cluster.workers_ended([member] if member else [])
    _print_status(cluster)
    _fail_if_workers_exited(cluster, ended)


@dev.command()
@click.argument("members", nargs=-1, metavar="[MEMBER]...")
@_in_directory
def reload(cluster: DevCluster, members: tuple[str, ...]) -> None:
    """Restart the workers of each MEMBER (default: all), for example after an edit.

    The workers receive SIGTERM first. `parti dev up --reload` does this automatically.
    """
    with _suggest_status_on_interrupt(cluster):
        cluster.reload_workers(members)
        ended = cluster.workers_ended(members or cluster.running())
    _print_status(cluster)
    if not cluster.running():
        output.note(f"no member is running: `{cluster.files.command('restart')}` starts them again")
        click.get_current_context().exit(ExitCode.FAILED if ended else ExitCode.OK)
    _fail_if_workers_exited(cluster, ended)


@dev.command()
@click.argument("members", nargs=-1, metavar="[MEMBER]...")
@click.option(
    "--part",
    type=click.Choice([*PARTS, Part.ALL.value]),
    help="Which log; default: the sidecar's for one MEMBER, all logs for several.",
)
@click.option("-f", "--follow", is_flag=True, help="Keep printing until Ctrl-C.")
@click.option("-n", "--lines", type=Whole(min=0), default=_LOG_LINES, show_default=True)
@_in_directory_with_logs
def logs(
    cluster: DevCluster, members: tuple[str, ...], part: str | None, lines: int, *, follow: bool
) -> None:
    """Print the last log lines of each MEMBER (default: all), ordered by time.

    Logs stay available after `down`, until the next cluster starts in the same directory.
    """
    check_members(cluster.files, members)
    one = part or (Part.SIDECAR.value if len(members) == 1 else Part.ALL.value)
    parts = PARTS if one == Part.ALL else (one,)
    show_logs(cluster.files, members, parts, lines=lines, follow=follow)


@dev.command()
@click.option(
    "--wipe", is_flag=True, help="Delete logs and data too, even if the cluster is already down."
)
@_in_directory_with_logs
def down(cluster: DevCluster, *, wipe: bool) -> None:
    """Kill all processes of the cluster and forget it.

    Logs and data stay in the directory until the next `up`, or `down --wipe`.
    """
    files = cluster.files
    if wipe and not files.exists() and files.has_remains():
        files.wipe()
        click.echo(f"deleted what the last cluster left in {files.directory}")
        return
    names = [member.name for member in cluster.members()]
    cluster.close()
    if wipe:
        files.wipe()
    click.echo(f"stopped {', '.join(names)}")


@dev.command(context_settings={"allow_interspersed_args": False})
@click.option("--member", help="Use this member's sidecar; default: the first running.")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@_in_directory
def run(cluster: DevCluster, member: str | None, command: tuple[str, ...]) -> None:
    """Run a program with the addresses of a sidecar: parti dev run -- python app.py.

    Sets PARTI_ADDRESS (for the SDK and `parti send`), PARTI_ADMIN (for `parti stats` and the like),
    PARTI_URL (for HTTP) and PARTI_MEMBER. Exits with the program's exit code.
    """
    running = cluster.running()
    if not running:
        hint = f"`{cluster.files.command('restart')}` starts them again."
        raise DevClusterError("no member is running", hint=hint)
    chosen = cluster.member(member or (cluster.answering() or running)[0])
    environment = application_environment(chosen, cluster.files.load().tls_dir(chosen))
    explain_script(command[0])
    try:
        become(command, environment)
    except OSError as error:
        raise CliError(f"cannot run {command[0]}: {error.strerror}") from None


def _suggest_status_on_interrupt(cluster: DevCluster) -> AbstractContextManager[None]:
    """Return a context that points the user to `parti dev status` if it is interrupted.

    It is for changes that are not rolled back.
    """
    return _note_on_interrupt(f"`{cluster.files.command('status')}` shows the current state")


def _note_missing_quorum(cluster: DevCluster, name: str = "") -> None:
    """Warn if so many members are down or frozen that the cluster may have no quorum.

    This is not an error: the voters are unknown here, and the members may return in time.
    """
    members, running, present = cluster.members(), cluster.running(), {name, *cluster.answering()}
    absent = [member.name for member in members if member.name not in present]
    if not absent or (len(absent) == 1 and len(members) > 2 * len(absent)):
        return
    output.note("the cluster may lack its quorum; if so, this waits for more members:")
    for each in absent:
        if each in running:
            output.note(f"  {each} is frozen: `{cluster.files.command('resume', each)}`")
        else:
            output.note(f"  {each} has stopped: `{cluster.files.command('restart')}`")


def _fail_if_workers_exited(cluster: DevCluster, names: Sequence[str]) -> None:
    """If `names` is not empty, report that their workers exited, show a log and exit with 1."""
    if not names:
        return
    for name in names:
        logs_command = cluster.files.command("logs", f"{name} --part worker")
        output.note(f"the worker of {name} has exited: see `{logs_command}`")
    output.note(log_tail(cluster.files.log(names[0], Part.WORKER)))
    output.note(f"`{cluster.files.command('reload')}` starts the workers again.")
    click.get_current_context().exit(ExitCode.FAILED)


def _part(text: str | None) -> Part:
    return Part(text) if text else Part.ALL


def _named(member: str, part: str | None) -> str:
    """Return the text that names a member, or one of its processes, in a message."""
    return f"the {part} of {member}" if part else member


def _print_status(cluster: DevCluster) -> None:
    rows = []
    for member in cluster.members():
        state, owned = _reported(cluster, member)
        addresses = member.addresses
        shown = (addresses.app, addresses.admin, f"http://{addresses.http}")
        rows.append(
            (
                member.name,
                _process_text(member, Part.SIDECAR),
                _process_text(member, Part.WORKER),
                state or "-",
                "-" if owned is None else owned,
                *(shown if addresses.chosen else ("-", "-", "-")),
            )
        )
    columns = ("name", "sidecar", "worker", "state", "owns", "app", "admin", "page")
    output.table(columns, rows)


def _reported(cluster: DevCluster, member: MemberState) -> tuple[str | None, int | None]:
    """Return the sidecar's state and number of partitions, or (None, None) if it does not
    answer.
    """
    if member.sidecar is None or not is_running(member.sidecar) or is_paused(member.sidecar):
        return None, None
    try:
        reported = cluster.status(member.name)
    except CliError:
        return None, None
    return reported.state, reported.partitions_owned


def _process_json(member: MemberState, part: Part) -> dict[str, object] | None:
    process = member.sidecar if part is Part.SIDECAR else member.worker
    if process is None:
        return None
    state = "paused" if is_paused(process) else "running" if is_running(process) else "ended"
    return {"pid": process.pid, "state": state}


def _process_text(member: MemberState, part: Part) -> str:
    item = _process_json(member, part)
    return "-" if item is None else f"{item['state']} {item['pid']}"
