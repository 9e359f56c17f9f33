"""Parse `spec.backup` and `spec.restore`. Pure."""

from __future__ import annotations

from parti_operator.spec.reading import Section
from parti_operator.spec.values import Backup, Restore

KEEP_DEFAULT = 7
KEEP_MAX = 10_000


def read_backup(spec: Section) -> Backup | None:
    """Return `spec.backup`, or None if it is absent. Kubernetes validates the schedule."""
    if not spec.has("backup"):
        return None
    given = spec.section("backup")
    return Backup(
        schedule=given.text("schedule"),
        claim=given.text("claimName"),
        keep=given.number("keep", 1, KEEP_MAX) if given.has("keep") else KEEP_DEFAULT,
    )


def read_restore(spec: Section, cluster: str) -> Restore | None:
    """Return `spec.restore`, or None. The default path is where `spec.backup` saves `cluster`."""
    if not spec.has("restore"):
        return None
    given = spec.section("restore")
    path = given.text("path") if given.has("path") else cluster
    if path.startswith("/") or ".." in path.split("/"):
        raise given.refusal("path", f"must be a relative path inside the volume, not {path!r}")
    if spec.section("storage").flag("ephemeral"):
        text = "cannot be used with storage.ephemeral: the restored pod is replaced afterwards"
        raise spec.refusal("restore", text)
    return Restore(claim=given.text("claimName"), path=path)
