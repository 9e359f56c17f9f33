"""Parse `spec.backup` and `spec.restore`. Pure."""

import re

from parti_operator import names
from parti_operator.spec.mounts import read_mounts
from parti_operator.spec.reading import Section
from parti_operator.spec.sidecar_resources import DEFAULTS, filled, read_resources
from parti_operator.spec.values import Backup, Restore

KEEP_DEFAULT = 7
KEEP_MAX = 10_000
_URL = re.compile(r"(s3|gs|az)://[^/:@?]+(/[^?]*)?")


def read_backup(spec: Section) -> Backup | None:
    """Return `spec.backup`, or None if it is absent. Kubernetes validates the schedule."""
    if not spec.has("backup"):
        return None
    given = spec.section("backup")
    _require_one(spec, "backup", ["claimName", "url"])
    url, secret = _bucket(given)
    if url.endswith((".backup", ".gz")):
        raise given.refusal("url", "must name a directory, not a file")
    labels = given.mapping("labels")
    if names.CLUSTER_LABEL in labels:
        raise given.refusal("labels", f"{names.CLUSTER_LABEL} would make the job's pods members")
    return Backup(
        schedule=given.text("schedule"),
        claim=_text(given, "claimName"),
        url=url,
        secret=secret,
        keep=given.number("keep", 1, KEEP_MAX) if given.has("keep") else KEEP_DEFAULT,
        resources=filled({**DEFAULTS, **read_resources(given)}),
        labels=labels,
        annotations=given.mapping("annotations"),
        affinity=given.mapping("affinity") if given.has("affinity") else None,
        mounts=read_mounts(spec, "backup"),
    )


def read_restore(spec: Section, cluster: str) -> Restore | None:
    """Return `spec.restore`, or None. The default path is where `spec.backup` saves `cluster`."""
    if not spec.has("restore"):
        return None
    given = spec.section("restore")
    _require_one(spec, "restore", ["claimName", "url", "upload"])
    claim, path, (url, secret) = _text(given, "claimName"), _text(given, "path"), _bucket(given)
    if path and not claim:
        raise given.refusal("path", "needs claimName")
    if path.startswith("/") or ".." in path.split("/"):
        raise given.refusal("path", f"must be a relative path inside the volume, not {path!r}")
    if spec.section("storage").flag("ephemeral"):
        text = "cannot be used with storage.ephemeral: the restored pod is replaced afterwards"
        raise spec.refusal("restore", text)
    optional = given.has("optional") and given.flag("optional")
    if url:
        return Restore(url=url, secret=secret, optional=optional)
    if claim:
        return Restore(claim=claim, path=path or cluster, optional=optional)
    if optional:
        raise given.refusal("optional", "needs claimName or url")
    return Restore(path=names.UPLOADED_BACKUP)


def _require_one(spec: Section, name: str, locations: list[str]) -> None:
    given = spec.section(name).value
    if sum(bool(given.get(location)) for location in locations) != 1:
        raise spec.refusal(name, f"needs exactly one of {', '.join(locations)}")


def _bucket(given: Section) -> tuple[str, str]:
    """Return the URL and the name of its Secret; either may be ""."""
    url, secret = _text(given, "url"), _text(given, "secretName")
    if url and not _URL.fullmatch(url):  # not quoted, because it may hold a secret
        raise given.refusal("url", "must be s3://, gs:// or az://BUCKET/PATH, without credentials")
    if secret and not url:
        raise given.refusal("secretName", "needs url")
    return url, secret


def _text(given: Section, name: str) -> str:
    return given.text(name) if given.has(name) else ""
