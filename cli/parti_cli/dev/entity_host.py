"""`parti dev up --entities`: an entity host between each sidecar and its worker."""

import os
from collections.abc import Sequence

import click

from parti_cli.dev.launching import OWN_PROGRAM, import_path_environment, repairs_environment
from parti_cli.dev.processes import Process, spawn
from parti_cli.dev.state import ClusterFiles, ClusterState, MemberState
from parti_common.formats.entity_calls import HOST_SECRET_VARIABLE

__all__ = ["OWN_DATABASE", "check_entities", "entities_option", "host_warnings", "start_host"]

# Stands for the SQLite file in the cluster's directory, whose path changes if the directory moves.
OWN_DATABASE = "sqlite"


def _checked_store(_context: click.Context, _option: click.Parameter, url: str | None) -> str:
    if url not in (None, OWN_DATABASE):
        from parti.entities.stores import store_at  # noqa: PLC0415 - slow to import

        try:
            store_at(url or "")
        except (ValueError, ImportError) as error:
            raise click.BadParameter(str(error)) from None
    return url or ""


entities_option = click.option(
    "--entities",
    "entity_store",
    is_flag=False,
    flag_value=OWN_DATABASE,
    metavar="[STORE]",
    callback=_checked_store,
    help="The worker serves entities over HTTP on $PORT, as the TypeScript and Go SDKs do. STORE "
    "is a database URL; by default a new SQLite file in the cluster's directory.",
)


def check_entities(entity_store: str, command: Sequence[str], *, other_worker: bool) -> None:
    """Raise a usage error if `--entities` does not fit the other options."""
    if entity_store and not command:
        raise click.UsageError("--entities needs a --worker")
    if entity_store and other_worker:
        raise click.UsageError("--entities excludes --http and --gateway: a member has one worker")


def start_host(files: ClusterFiles, state: ClusterState, member: MemberState) -> Process:
    """Start the member's entity host, which waits for the worker to listen."""
    own = state.entity_store == OWN_DATABASE
    environment = import_path_environment() | {
        "PARTI_ADDRESS": member.addresses.app,
        "PARTI_HOST_APP_URL": f"http://127.0.0.1:{member.worker_port}",
        "PARTI_HOST_STORE": f"sqlite:///{files.entity_database}" if own else state.entity_store,
        HOST_SECRET_VARIABLE: state.host_secret,
        "PARTI_HOST_HTTP_ADDRESS": "127.0.0.1:0",
        "PARTI_HOST_LOG_FORMAT": "human",
    }
    tuning = {name: value for name, value in os.environ.items() if name.startswith("PARTI_HOST_")}
    return spawn(
        (*OWN_PROGRAM, "parti_host.main"),
        log=files.log(member.name, "host"),
        environment=tuning | repairs_environment() | environment,
        directory=state.worker_directory or None,
    )


def host_warnings(files: ClusterFiles, member: str) -> list[str]:
    """Return what a member's host has logged as warnings about its application."""
    try:
        lines = files.log(member, "host").read_text("utf-8", "replace").splitlines()
    except FileNotFoundError:
        return []
    found = (line.partition(" WARNING ")[2].strip() for line in lines if "the application" in line)
    return list(dict.fromkeys(filter(None, found)))
