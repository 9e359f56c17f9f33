"""A backup, and a fake cluster that saves it."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from msgspec.structs import replace

from parti_common.formats.backups import (
    Summary,
    encode_backup,
    file_name,
)
from parti_proto import admin_pb2
from tests.parti_cli.fakes import FakeCluster

SUMMARY = Summary("old", 1_800_000_000_000, "0.3", 1, 8, 3, 2, 1, 500, 7, 4, {"voters_max": 3})
NAME = "parti-20270115T080000Z.backup"
FILE = b"".join(encode_backup(SUMMARY, [b"\0state\r\n", b"\xff"]))


def backup_of(cluster: str, year: int, *, restored: bool = False, **more: int) -> tuple[str, bytes]:
    """Return the name and the content of a backup from the first of January."""
    taken_ms = int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) * 1000
    revision = (taken_ms - 1_000) * 1000 if restored else 7
    summary = replace(SUMMARY, cluster_id=cluster, taken_unix_ms=taken_ms, revision=revision)
    return file_name(summary), b"".join(encode_backup(replace(summary, **more), [b"state"]))


class SavingCluster(FakeCluster):
    sent = FILE

    def Backup(self, request: Any, context: Any) -> Iterator[admin_pb2.BackupChunk]:  # noqa: N802
        yield admin_pb2.BackupChunk(data=self.sent[:20])
        yield admin_pb2.BackupChunk(data=self.sent[20:])
