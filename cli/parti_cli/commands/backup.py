"""`parti backup`: save a running cluster's state to a file, and verify such a file."""

from __future__ import annotations

import os
import secrets
import sys
from collections.abc import Callable
from functools import partial, wraps
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource
from msgspec.structs import asdict

from parti_cli import output
from parti_cli.errors import CliError, UsageError
from parti_cli.params.numbers import Whole
from parti_cli.params.options import Settings, admin_options
from parti_cli.params.paths import HomePath
from parti_cli.progress import progress_bar
from parti_common.formats import backups
from parti_common.formats.backups import BackupError, Summary
from parti_proto import admin_pb2

__all__ = ["backup", "restore_option"]

_STANDARD_STREAM = "-"
# Backups may hold secrets, so only the owner and the group, for shared volumes, may read them.
_FILE_MODE = 0o640


@click.group()
def backup() -> None:
    """Save the store, items, feed positions, partition count and policy to a file.

    `parti-sidecar --bootstrap --restore FILE` and `parti dev up --restore FILE` start a new cluster
    from it.
    """


@backup.command()
@click.argument("file", type=HomePath(readable=False, allow_dash=True))
@click.option(
    "--keep",
    type=Whole(min=1),
    metavar="N",
    help="FILE is a directory: after saving, delete all but its newest N backups.",
)
@admin_options
def save(settings: Settings, file: str, keep: int | None) -> None:
    """Write a consistent backup of the running cluster to FILE; - is standard output.

    In a directory, the file is named parti-TIME.backup. A failed backup replaces and deletes
    nothing. With TLS it needs the role admin. JSON: as for `show`.
    """
    _check_target(file, keep)
    data = _download(settings)
    try:
        summary = backups.decode_backup(data, f"the backup from {settings.address}").summary
    except BackupError as error:
        raise CliError(str(error)) from error
    path = Path(file)
    try:
        if file == _STANDARD_STREAM:
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
            return
        if path.is_dir():
            path /= backups.file_name(summary)
        _write(path, data)
    except OSError as error:
        raise CliError(f"cannot write {path}: {error.strerror}") from error
    if keep is not None:
        _delete_older(path, keep)
    _describe(path, summary, as_json=settings.as_json)


@backup.command()
@click.argument("file", type=HomePath(readable=False, allow_dash=True))
@click.option("-o", "--output", "form", type=click.Choice(["table", "json"]), default="table")
def show(file: str, form: str) -> None:
    """Verify and describe FILE, the newest backup of a directory, or - for standard input.

    JSON: {file, cluster_id, taken_unix_ms, version, level, partitions, keys, items,
    feed_positions, store_bytes, revision, highest_epoch, policy}.
    """
    _describe(*_verified(file), as_json=form == "json")


def restore_option(up: Callable[..., None]) -> Callable[..., None]:
    """Add `--restore` to `parti dev up`. It verifies the file and sets the default partitions."""

    @click.option(
        "--restore",
        type=HomePath(readable=False, resolve_path=True),
        metavar="FILE",
        help="Start from this backup, or from the newest one in this directory.",
    )
    @wraps(up)
    def run(*, restore: str | None, **given: Any) -> None:
        if restore is not None:
            path, summary = _verified(restore)
            given["settings"] += (f"restore={path}",)
            source = click.get_current_context().get_parameter_source("partitions")
            if source is ParameterSource.DEFAULT:
                given["partitions"] = summary.partitions
        up(**given)

    return run


def _verified(file: str) -> tuple[Path, Summary]:
    """Verify a backup, named as for `parti backup show`; return its path and summary or raise
    CliError.
    """
    try:
        if file == _STANDARD_STREAM:
            return Path(file), backups.decode_backup(sys.stdin.buffer.read(), "the input").summary
        path, found = backups.read_backup(Path(file))
    except BackupError as error:
        raise CliError(str(error)) from error
    return path, found.summary


def _check_target(file: str, keep: int | None) -> None:
    if file == _STANDARD_STREAM and sys.stdout.isatty():
        raise UsageError("a backup is binary: redirect standard output, or name a file")
    wants_directory = keep is not None or file.endswith(("/", os.sep))
    if wants_directory and (file == _STANDARD_STREAM or not os.path.isdir(file)):  # noqa: PTH112 - never raises
        raise UsageError(f"{file} is not an existing directory")


def _download(settings: Settings) -> bytearray:
    data = bytearray()
    with settings.admin() as admin, progress_bar() as show_progress:
        call = partial(admin.stub.Backup, timeout=backups.SAVE_S_MAX)
        for chunk in admin.stream(call, admin_pb2.BackupRequest()):
            data += chunk.data
            show_progress(f"received {len(data) / 2**20:.1f} MiB", len(data), chunk.estimated_bytes)
    return data


def _write(path: Path, data: bytearray) -> None:
    """Write the file atomically and durably; a pipe or a device is written directly."""
    if path.exists() and not path.is_file():
        path.write_bytes(data)
        return
    path = path.resolve()
    draft = path.with_name(f".parti-{secrets.token_hex(8)}.tmp")
    try:
        with open(draft, "xb", opener=partial(os.open, mode=_FILE_MODE)) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)
    if sys.platform != "win32":  # Windows cannot open a directory
        directory = os.open(path.parent, os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)


def _delete_older(saved: Path, keep: int) -> None:
    """Delete all but `keep` backups. `saved` stays even if other names have a later time."""
    try:
        others = [path for path in backups.backups_in(saved.parent) if path != saved]
        for path in others[::-1][keep - 1 :]:
            path.unlink(missing_ok=True)
    except OSError as error:
        raise CliError(f"saved {saved}, but cannot delete older backups: {error}") from error


def _describe(path: Path, summary: Summary, *, as_json: bool) -> None:
    name = click.format_filename(path)
    if as_json:
        output.document({"file": name, **asdict(summary)})
        return
    output.fields(
        [
            ("file", name),
            ("cluster", summary.cluster_id),
            ("taken", f"{summary.taken:%Y-%m-%d %H:%M:%S} UTC"),
            ("version", f"{summary.version}, level {summary.level}"),
            ("partitions", summary.partitions),
            ("keys", f"{summary.keys} ({summary.store_bytes} bytes)"),
            ("items", summary.items),
            ("feed positions", summary.feed_positions),
            ("revision", summary.revision),
            ("highest epoch", summary.highest_epoch),
        ]
    )
