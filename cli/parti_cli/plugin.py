"""The `kubectl parti` plugin: the `parti` commands for a PartiCluster.

It adds `convert`, `status`, `wait`, `split`, `backup`, `restore` and `report`. The other commands
reach the sidecar of one pod through a forwarded port. Members are named after their pods.
"""

import gc
import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from parti_cli import output
from parti_cli.errors import CliError, UsageError
from parti_cli.kube.convert_command import print_conversion
from parti_cli.kube.entity_database import COMMANDS as DATABASE_COMMANDS
from parti_cli.kube.flags import global_flags, kubectl_options
from parti_cli.kube.kubectl import PARTI_CLUSTERS, Kubectl
from parti_cli.kube.report import write_report
from parti_cli.kube.restore import restore_cluster
from parti_cli.kube.rollout import wait_for_rollout
from parti_cli.main import root
from parti_cli.params.numbers import Seconds, Whole
from parti_cli.params.paths import HomePath
from parti_common.formats.gateway_routes import routes_from_flags
from parti_common.version import VERSION

__all__ = ["main", "plugin"]

_FORWARDED = {
    "members": "All members: roles, readiness, partitions.",
    "partitions": "The owner of each partition.",
    "explain": "Why a partition is where it is; its last changes.",
    "plan": "What placement would do now; changes nothing.",
    "stats": "The cluster at a glance, seen by one member.",
    "top": "The busiest members, partitions and keys.",
    "ping": "Send an empty message to a partition's owner and time it.",
    "drain": "Hand over all partitions of a member.",
    "cordon": "Give a member no more partitions.",
    "uncordon": "End a drain or cordon.",
    "move": "Move a partition to a member, or back to automatic placement.",
    "transfer-leader": "Hand Raft leadership over.",
    "level": "Show or raise the level, which decides what versions can run.",
}
_FORWARDED_TO_APP_API = {
    "items": "Add, remove and find named items.",
    "entities": "Inspect, call and repair entities; `adopt` transfers their database.",
    "feeds": "How far the feeds have been read; set their positions.",
}
_JOINED = re.compile(r"-([no])=?(.+)")
_LONG = {"n": "--namespace", "o": "--output"}


class _Plugin(click.Group):
    """A command group that prints a `CliError` to stderr and exits with its code."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse -n=shop and -ojson as kubectl does; click would see "=shop", and an -n in
        -ojson.
        """
        end = args.index("--") if "--" in args else len(args)
        return super().parse_args(ctx, [*map(_as_long_option, args[:end]), *args[end:]])

    def invoke(self, ctx: click.Context) -> Any:
        """Run a command."""
        try:
            return super().invoke(ctx)
        except CliError as error:
            output.failure("kubectl parti", error)
            ctx.exit(error.exit_code)


def _as_long_option(word: str) -> str:
    found = _JOINED.fullmatch(word)
    return f"{_LONG[found[1]]}={found[2]}" if found else word


@click.group(
    cls=_Plugin,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(VERSION, message="%(version)s")
@global_flags
def plugin() -> None:
    """Inspect and manage a PartiCluster.

    NAME is the PartiCluster's name, MEMBER a pod's name. All commands but `convert`, `status`,
    `wait`, `split`, `backup`, `restore`, `report`, `entities adopt` and `entities table` are those
    of `parti`; `kubectl parti COMMAND NAME --help` shows their options. The global flags of
    kubectl, such as --as, work before and after COMMAND.

    Exit codes: 0 ok, 1 failed, 2 wrong usage, 3 cannot connect.
    """


@plugin.command()
@click.argument("deployment", default="", metavar="[DEPLOYMENT]")
@click.option(
    "-f",
    "--filename",
    "files",
    multiple=True,
    type=HomePath(readable=False, allow_dash=True),
    help="Read this file or folder of YAML or JSON instead of the cluster; - is standard input. "
    "May be repeated.",
)
@click.option(
    "--route",
    "routes",
    multiple=True,
    metavar="ROUTE",
    help="Add the gateway with this route, such as '/carts/{key}' or '/api,header=X-Tenant', as "
    "for `parti dev up --gateway`. May be repeated. All other paths go to the local server.",
)
@click.option(
    "--port",
    type=Whole(min=1, max=65_535),
    help="The server's port; default: the only one that the Services or the containers name.",
)
@click.option("--container", default="", help="The server's container; default: that of the port.")
@click.option("--evict-path", default="", help="A path such as /cache/{key} that drops one key.")
@click.option("--partitions-path", default="", help="A path that loads and drops partitions.")
@click.option(
    "--no-stale-state",
    is_flag=True,
    help="The server keeps nothing in memory that goes stale while a key is elsewhere. --route "
    "needs this or one of the two paths.",
)
@click.option("--name", default="", help="The PartiCluster's name; default: the Deployment's.")
@kubectl_options
def convert(
    kubectl: Kubectl, deployment: str, files: tuple[str, ...], routes: tuple[str, ...], **given: Any
) -> None:
    """Print a PartiCluster whose pods behave as those of DEPLOYMENT. It changes nothing.

    With -f, the cluster is not asked, so include the Service, the service account and the volume
    claims. A file may hold several documents or a List, such as the output of `helm template`. The
    name is needed only if the files have several Deployments. Warnings and the next steps go to
    standard error.
    """
    fields = {
        "evictPath": given.pop("evict_path"),
        "partitionsPath": given.pop("partitions_path"),
        "noStaleState": given.pop("no_stale_state"),
    }
    forgetting = {name: value for name, value in fields.items() if value}
    if not routes and (given["port"] or given["container"] or forgetting):
        raise UsageError("these options describe the server behind a gateway: add --route")
    try:
        checked = routes_from_flags(routes)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--route") from None
    if routes and not forgetting:
        raise UsageError(
            "a key that returns to a server would meet its stale memory: add --evict-path or "
            "--partitions-path, or --no-stale-state if the server keeps no state that can go stale"
        )
    print_conversion(kubectl, deployment, files, checked, forgetting=forgetting, **given)


@plugin.command()
@click.argument("name")
@kubectl_options
def status(kubectl: Kubectl, name: str) -> None:
    """Show the conditions and members in the status of the PartiCluster NAME."""
    cluster = kubectl.get(PARTI_CLUSTERS, name)
    known = cluster.get("status", {})
    partitions = known.get("partitions", {})
    counts = ", ".join(f"{partitions.get(key, 0)} {key}" for key in ("owned", "moving", "unowned"))
    output.fields(
        [
            ("cluster", f"{cluster['metadata']['namespace']}/{name}"),
            ("phase", known.get("phase", "unknown")),
            ("ready", known.get("ready", "unknown")),
            ("leader", _leader_text(known)),
            ("partitions", f"{partitions.get('total', 0)}: {counts}"),
            *_backup_fields(known.get("backup")),
        ]
    )
    for warning in known.get("warnings", []):
        output.echo(f"warning: {warning}")
    output.echo()
    output.table(
        ("condition", "status", "reason", "message"),
        [
            (each["type"], each["status"], each.get("reason", ""), each.get("message", ""))
            for each in known.get("conditions", [])
        ],
    )
    output.echo()
    output.table(
        ("member", "role", "ready", "owns", "lag", "version", "zone"),
        [_member_row(each, known.get("leader")) for each in known.get("members", [])],
    )


def _leader_text(status: Mapping[str, Any]) -> str:
    if not (name := status.get("leader")):
        return "none"
    conditions = {each["type"]: each["status"] for each in status.get("conditions", ())}
    is_silent = conditions.get("QuorumHealthy") == "Unknown"
    return f"{name} (last known; it does not answer the operator)" if is_silent else str(name)


def _backup_fields(backup: Any) -> list[tuple[str, str]]:
    if not backup:
        return []
    parts = (f"last saved {backup.get('lastSuccessTime', 'never')}", backup.get("message"))
    return [("backup", "; ".join(filter(None, parts)))]


def _member_row(member: Any, leader: str | None) -> tuple[object, ...]:
    name = member.get("name", "")
    role = "leader" if name and name == leader else member.get("role", "")
    ready = "yes" if member.get("ready") else "no"
    facts = (member.get(key, "") for key in ("partitions", "lag", "version", "zone"))
    return (name, role.lower(), ready, *facts)


@plugin.command()
@click.argument("name")
@click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(min=0),
    default=600.0,
    show_default=True,
    help="How long to wait, in seconds.",
)
@kubectl_options
def wait(kubectl: Kubectl, name: str, timeout_s: float) -> None:
    """Wait until NAME is ready and matches its current spec.

    After an upgrade of the operator, it also waits for the new sidecars. Fails immediately if the
    cluster is paused or its spec is rejected.
    """
    wait_for_rollout(kubectl, name, timeout_s)
    output.echo(f"particluster/{name} is rolled out")


@plugin.command()
@click.argument("name")
@click.argument("partitions", type=Whole(min=1))
@click.option("--force", is_flag=True, help="Split even if workers do not follow splits.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@kubectl_options
def split(kubectl: Kubectl, name: str, partitions: int, *, force: bool, yes: bool) -> None:
    """Multiply the partitions of NAME, to PARTITIONS in all. It cannot be undone.

    This sets spec.partitions, and the operator does the rest. Change your manifest, too.
    """
    present = kubectl.get(PARTI_CLUSTERS, name)["spec"]["partitions"]
    if partitions % present:
        raise UsageError(
            f"{partitions} is not a multiple of the {present} partitions of {name}",
            hint=f"The next one is {(partitions // present + 1) * present}.",
        )
    if not yes:
        question = f"Split {name} into {partitions} partitions? It cannot be undone"
        click.confirm(question, abort=True, err=True)
    patch: dict[str, Any] = {"spec": {"partitions": partitions}}
    if force:
        patch["metadata"] = {"annotations": {"parti.dev/force-split": str(partitions)}}
    kubectl.text("patch", PARTI_CLUSTERS, name, "--type=merge", f"--patch={json.dumps(patch)}")
    output.note(f"spec.partitions is {partitions}; `kubectl parti status {name}` shows the split")


@plugin.command()
@click.argument("name")
@click.option(
    "--file",
    "path",
    type=HomePath(path_type=Path, dir_okay=False),
    help="Where to write it; default: parti-report-NAME.zip.",
)
@click.option("--app-logs", is_flag=True, help="Add the logs of the application's containers.")
@kubectl_options
def report(kubectl: Kubectl, name: str, path: Path | None, *, app_logs: bool) -> None:
    """Collect diagnostics of NAME in a zip file: objects, events, logs and members.

    The report has the logs of parti's containers and, if you may read it, the operator's log. It
    contains no payloads, no Secrets, and no values of variables, arguments or other tools'
    annotations. Only you can read the file.
    """
    target = path or Path(f"parti-report-{name}.zip")
    try:
        missing = write_report(kubectl, name, target, app_logs=app_logs)
    except OSError as error:
        raise CliError(f"cannot write the report: {error}") from error
    output.note(f"wrote {target}" + (f"; missing: {', '.join(missing)}" if missing else ""))


@plugin.command()
@click.argument("name")
@click.argument("file", default=".")
@click.option("--keep", metavar="N", help="Delete all but this cluster's newest N backups there.")
@click.option("-o", "--output", "form", type=click.Choice(["table", "json"]), default="table")
@kubectl_options
def backup(kubectl: Kubectl, name: str, file: str, keep: str | None, form: str) -> None:
    """Save a backup of NAME to FILE, a path or an s3://, gs:// or az:// URL; - is standard output.

    In a directory, by default the current one, the file is named parti-TIME.backup.
    """
    options = ["--output", form, *(["--keep", keep] if keep is not None else [])]
    with kubectl.admin_access(name) as (address, folder):
        certificate = ["--tls-dir", folder] if folder else []
        _run("backup", ["save", *options, *certificate, "--addr", address, "--", file])


@plugin.command()
@click.argument("name")
@click.argument("file", type=HomePath(readable=False, allow_dash=True))
@click.option(
    "-f",
    "--filename",
    "manifest",
    type=HomePath(path_type=Path, dir_okay=False),
    help="The PartiCluster's manifest; default: that of the existing PartiCluster.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(min=0),
    default=600.0,
    show_default=True,
    help="How long to wait, in seconds.",
)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option("--dry-run", is_flag=True, help="Make all checks, and change nothing.")
@kubectl_options
def restore(kubectl: Kubectl, name: str, file: str, *, yes: bool, **options: Any) -> None:
    """Create NAME from the backup FILE, named as for `parti backup show` and read on this machine.

    An existing NAME is deleted first, with its members' disks. Before that, the command checks the
    sidecar's version, kv_bytes_max, storage.size, the spec and your permissions, and saves the spec
    in a temporary file. It cannot check the nodes' clocks, or whether the operator accepts a spec
    given with -f. Helm and server-side apply own the same fields afterwards. At the end, the
    command names the pods with senders, which you must restart.
    """
    restore_cluster(kubectl, name, file, ask=not yes, **options)
    if options["dry_run"]:
        return
    output.echo(f"particluster/{name} is restored")
    output.note(f"If it has entities, transfer their database: kubectl parti entities {name} adopt")


class _KeepingSeparator(click.Command):
    """A command that forwards a `--` after its verb, which marks values such as -5."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, and put back the `--` that click removes."""
        values = args[args.index("--") + 1 :] if "--" in args else []
        left = super().parse_args(ctx, args)
        rest = ctx.params["rest"]
        if 0 < len(values) < len(rest) and values[0] != "--":
            ctx.params["rest"] = (*rest[: -len(values)], "--", *values)
        return left


def _forwarding(command: str, text: str) -> click.Command:
    @click.argument("name")
    @click.argument("rest", nargs=-1, type=click.UNPROCESSED, metavar="[ARGUMENTS]...")
    @kubectl_options
    def run(kubectl: Kubectl, name: str, rest: tuple[str, ...]) -> None:
        if command == "entities" and rest and (own := DATABASE_COMMANDS.get(rest[0])):
            parent = click.get_current_context()
            with own.make_context(rest[0], [*rest[1:]], parent, obj=(kubectl, name)) as context:
                own.invoke(context)
        elif not {"-h", "--help"}.isdisjoint((name, *rest)):
            _run(command, [*rest, "--help"] if command in _FORWARDED_TO_APP_API else ["--help"])
            if command == "entities" and {"-h", "--help"}.issuperset(rest):
                for verb, own in DATABASE_COMMANDS.items():
                    output.echo(f"  {verb:17}{own.short_help}")
        elif (command, *rest[:1]) == ("entities", "reset"):
            raise UsageError("a reset needs no cluster: run `parti entities reset STORE`")
        elif name.startswith("-"):  # kubectl would parse the name as one of its options
            usage = f"kubectl parti {command} NAME {name} ..."
            raise UsageError(f"the name of the PartiCluster comes before {name}: `{usage}`")
        elif command in _FORWARDED_TO_APP_API:
            verb, *others = rest or ["list"]
            with kubectl.app_address(name) as address:
                _run(command, [verb, "--addr", address, *others])
        else:
            with kubectl.admin_access(name) as (address, folder):
                shown = ["--tls-dir", folder] if folder else []
                _run(command, [*shown, *rest, "--addr", address])

    settings = {"ignore_unknown_options": True, "help_option_names": []}
    kind = _KeepingSeparator if command in _FORWARDED_TO_APP_API else click.Command
    return click.command(command, kind, short_help=text, help=text, context_settings=settings)(run)


def _run(command: str, arguments: list[str]) -> None:
    """Run a `parti` command in this process, and exit with its code if it fails."""
    try:
        code = root.main([command, *arguments], prog_name="parti", standalone_mode=False)
    except click.ClickException as error:
        error.show()
        code = error.exit_code
    if isinstance(code, int) and code:
        click.get_current_context().exit(code)


for _name, _text in (_FORWARDED | _FORWARDED_TO_APP_API).items():
    plugin.add_command(_forwarding(_name, _text))


def main() -> None:
    """Entry point."""
    gc.freeze()  # the imports live until the exit, so no collection needs to search them
    output.escape_unencodable()
    plugin(prog_name="kubectl parti", windows_expand_args=False)
