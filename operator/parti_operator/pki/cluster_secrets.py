"""Read and write the clusters' certificate Secrets. The planner never sees their keys.

The operator may neither list nor watch Secrets, so it gets them by name: rarely for a cached
observation, and always for a live one.

A Secret that holds another tool's certificate is never written, even if the operator has created
it. If pods mount it, they move to a new Secret from the same CA, which needs no step to plaintext.
"""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any, Final

from parti_operator import names
from parti_operator.actions import WriteCertificate
from parti_operator.children.common import owned, owner_reference
from parti_operator.children.common_metadata import metadata_patch, recorded, with_record
from parti_operator.kube import parsing as facts
from parti_operator.kube.api import SECRET, KubeApi, KubeError, Object
from parti_operator.kube.cache import ClusterKey
from parti_operator.observed import CertificateRole, SecretSeen, TlsSeen
from parti_operator.pki.authority import Authority, as_data, digest_of, file_of
from parti_operator.pki.certificates import (
    KeyPair,
    authorities_of,
    is_due,
    is_of_another_tool,
    issue,
    name_of,
    now_utc,
)
from parti_operator.pki.findings import Findings, findings_of, without_marks
from parti_operator.pki.identities import Identity
from parti_operator.pki.user_files import FILES
from parti_operator.spec import ClusterRef, read_ref, read_tls

# Interval for rereading the operator's own Secrets; renewal is due weeks before expiry.
READ_AGAIN_MS: Final = 3_600_000
# Interval for rereading a user-supplied Secret, whose certificate may last only an hour, and
# for asking again after a 403, which may be brief.
READ_GIVEN_AGAIN_MS: Final = 60_000


@dataclass(slots=True)
class _CachedSecrets:
    """The Secrets of one cluster, as last read."""

    at_ms: int
    mounted: str  # the Secret that members mount; the spec may name another one by now
    in_pods: frozenset[str]  # `mounted`, and any other Secret that a pod still mounts
    objects: dict[str, Object | None] = field(default_factory=dict)  # None: it does not exist
    forbidden: set[str] = field(default_factory=set)
    orphans: set[str] = field(default_factory=set)  # restored Secrets, adopted by the next write
    findings: dict[str, Findings] = field(default_factory=dict)
    seen: TlsSeen | None = None


class CertificateSecrets:
    """Reads, caches and writes the certificate Secrets of all clusters, on one event loop."""

    def __init__(self, kube: KubeApi, authority: Authority, wall_ms: Callable[[], int]) -> None:
        self._kube = kube
        self.authority = authority
        self._wall_ms = wall_ms
        self._held: dict[ClusterKey, _CachedSecrets] = {}
        self._own: dict[str, KeyPair] = {}  # the operator's client certificate, by signing CA
        # The last usable identity in a user's Secret, with the Secret's name.
        self._last_usable: dict[ClusterKey, tuple[str, Identity]] = {}

    async def observe(
        self, resource: Object, mounted: str, *, live: bool, others: Iterable[str] = ()
    ) -> TlsSeen:
        """Summarize the cluster's Secrets, from the cache if allowed. Raises KubeError.

        During a switch, some pods mount `others` instead of `mounted`.
        """
        in_pods = frozenset(filter(None, (mounted, *others)))
        ref, given = read_ref(resource), read_tls(resource).secret
        key = ClusterKey(ref.namespace, ref.name)
        authorities = tuple(digest_of(pair.certificate) for pair in await self.authority.load())
        held = self._held.get(key)
        if not live and held is not None and held.seen is not None:
            given_serves = held.seen.given is None or not held.seen.given.problem
            again_ms = READ_GIVEN_AGAIN_MS if given or held.forbidden else READ_AGAIN_MS
            is_new = given_serves and self._wall_ms() - held.at_ms < again_ms
            same = (held.seen.authorities, _name(held.seen.given)) == (authorities, given)
            same &= (held.mounted, held.in_pods) == (mounted, in_pods)
            if is_new and same and not held.seen.mounted_fault:
                return held.seen
        known = held.findings if held is not None else {}
        held = await self._read(ref, given, mounted, in_pods)
        held.findings = {
            name: found
            for name, found in known.items()
            if {*name.split("/")} <= held.objects.keys()
        }
        held.seen = await self._seen(ref, held, given, authorities)
        self._held[key] = held
        return held.seen

    def identity(self, resource: Object, mounted: str) -> Identity | None:
        """Return the operator's client identity for members that mount the Secret `mounted`.

        Call `observe` first. Return None if there is no usable certificate.
        """
        ref = read_ref(resource)
        key = ClusterKey(ref.namespace, ref.name)
        held = self._held.get(key)
        if held is None or held.seen is None:
            return None
        seen = held.seen
        given = seen.given
        if given and given.name != mounted and not given.problem and seen.shares_trust is None:
            mounted, seen = given.name, replace(seen, mounted_fault=None)  # see `_may_switch`
        secret = held.objects.get(mounted)
        if mounted != seen.member.name or mounted == _name(seen.given):
            if secret is None:
                return None
            if not seen.mounted_fault:
                self._last_usable[key] = mounted, _user_identity(secret)
            # Like the sidecars, keep the previous files while the Secret has unusable ones.
            name, identity = self._last_usable.get(key, ("", None))
            return identity if name == mounted else None
        if secret is None or seen.member.problem or not seen.authorities:
            return None
        signs = seen.member.issuer if seen.member.issuer in seen.authorities else ""
        own = self._own_certificate(signs or seen.authorities[0])
        host = names.peers_host(ref.name, ref.namespace)
        return Identity(own.certificate, own.key, file_of(secret, "ca.crt"), host)

    async def write(self, ref: ClusterRef, action: WriteCertificate) -> None:
        """Write the Secret, with the observed version as a precondition. Raises KubeError."""
        held = self._held[ClusterKey(ref.namespace, ref.name)]
        before = held.objects.get(action.secret)
        files = self._files(ref, action, before) if action.trusted else {}
        if before is None or not action.version:
            written = await self._kube.create(_secret(ref, action, files))
        else:
            metadata = metadata_patch(action.metadata, {}, before["metadata"])
            metadata["resourceVersion"] = action.version
            if action.secret in held.orphans:
                metadata["ownerReferences"] = [owner_reference(ref)]
            patch = {"metadata": metadata, "data": as_data(files)}
            written = await self._kube.merge(SECRET, ref.namespace, action.secret, patch)
        held.objects[action.secret] = written
        held.seen = None  # make the next observation read the Secrets again

    def forget(self, key: ClusterKey) -> None:
        """Drop the cached Secrets of a deleted PartiCluster."""
        self._held.pop(key, None)
        self._last_usable.pop(key, None)

    async def _read(
        self, ref: ClusterRef, given: str, mounted: str, in_pods: frozenset[str]
    ) -> _CachedSecrets:
        held = _CachedSecrets(self._wall_ms(), mounted, in_pods)
        own = (names.tls_secret, names.former_tls_secret, names.admin_secret)
        wanted = dict.fromkeys([*(name_for(ref.name) for name_for in own), given, *sorted(in_pods)])
        await asyncio.gather(*(self._get(ref, name, held) for name in wanted if name))
        for name, secret in held.objects.items():
            if name == given or secret is None or not _is_taken(ref, secret):
                continue
            if facts.is_child_of(secret, ref.name, ref.uid) and not _has_other_certificate(secret):
                held.orphans.add(name)
                held.objects[name] = _adopted(ref, secret)
        return held

    async def _get(self, ref: ClusterRef, name: str, held: _CachedSecrets) -> None:
        held.objects[name] = None
        try:
            held.objects[name] = await self._kube.get(SECRET, ref.namespace, name)
        except KubeError as error:
            if error.status == HTTPStatus.FORBIDDEN:
                held.forbidden.add(name)
            elif not error.is_missing:
                raise

    async def _seen(
        self, ref: ClusterRef, held: _CachedSecrets, given: str, authorities: tuple[str, ...]
    ) -> TlsSeen:
        member, admin = _member_secret(ref, held), names.admin_secret(ref.name)
        if member in held.forbidden or _is_taken(ref, held.objects[member]):
            authorities = ()
        is_displaced = bool(authorities) and held.mounted != given and _is_overwritten(ref, held)
        name = member if is_displaced else held.mounted
        mounted = await self._secret_seen(ref, held, name) if name else None
        return TlsSeen(
            authorities=authorities,
            member=await self._secret_seen(ref, held, member),
            admin=await self._secret_seen(ref, held, admin),
            given=await self._secret_seen(ref, held, given, ours=False) if given else None,
            mounted_fault=mounted if mounted is not None and mounted.problem else None,
            displaced=held.mounted if is_displaced else "",
            shares_trust=await self._shares_trust(ref, held, given or member),
            mounted_files=frozenset(_digests(held.objects[name] or {}) for name in held.in_pods),
        )

    async def _shares_trust(
        self, ref: ClusterRef, held: _CachedSecrets, wanted: str
    ) -> bool | None:
        """Return whether members with `wanted` and with each other usable Secret can connect."""
        others = [
            name
            for name in sorted(held.in_pods - {wanted})
            if not (await self._secret_seen(ref, held, name)).problem
        ]
        for other in others:
            for one, peer in ((wanted, other), (other, wanted)):
                if not await self._is_accepted(held, one, by=peer):
                    return False
        return True if others else None

    async def _is_accepted(self, held: _CachedSecrets, name: str, *, by: str) -> bool:
        """Return whether a member with the Secret `by` accepts the certificate in `name`."""
        secret, peer = held.objects[name], held.objects[by]
        if secret is None or peer is None:
            return False
        files = {**_files_of(secret), "ca.crt": file_of(peer, "ca.crt")}
        pair, now = f"{name}/{by}", now_utc(self._wall_ms() / 1000)
        found = await findings_of(files, now, held.findings.get(pair), is_users=True)
        held.findings[pair] = found
        return not found.problem and _cluster_name(secret) == _cluster_name(peer)

    async def _secret_seen(
        self, ref: ClusterRef, held: _CachedSecrets, name: str, *, ours: bool = True
    ) -> SecretSeen:
        secret = held.objects[name]
        if secret is None:
            readable = name not in held.forbidden
            problem = "it does not exist" if readable else "the operator may not read it"
            return SecretSeen(name, problem=problem, readable=readable)
        files, is_taken = _files_of(secret), _is_taken(ref, secret)
        now = now_utc(self._wall_ms() / 1000)
        found = await findings_of(files, now, held.findings.get(name), is_users=is_taken)
        held.findings[name], problem = found, found.problem
        # A restored Secret without an owner may hold a certificate for another namespace.
        if name in held.orphans:
            problem = "it was issued for an earlier PartiCluster"
        return SecretSeen(
            name=name,
            version=secret["metadata"]["resourceVersion"],
            problem=problem,
            taken=ours and is_taken,
            certificate=digest_of(files["tls.crt"]),
            trusted=digest_of(files["ca.crt"]),
            authorities=found.authorities,
            issuer=found.issuer,
            due=bool(found.issuer) and is_due(files["tls.crt"], now),
            metadata=recorded(secret["metadata"]),
        )

    def _files(
        self, ref: ClusterRef, action: WriteCertificate, before: Object | None
    ) -> dict[str, bytes]:
        """Return the files to write: ca.crt, plus a new certificate and key if a CA is to sign."""
        pairs = {digest_of(pair.certificate): pair for pair in self.authority.pairs}
        present = authorities_of(file_of(before, "ca.crt")) if before is not None else []
        known = {**{digest_of(ca): ca for ca in present}, **_certificates(pairs.items())}
        files = {"ca.crt": b"".join(known[each] for each in action.trusted)}
        if not action.signs:
            return files
        host = names.peers_host(ref.name, ref.namespace)
        made = issue(
            pairs[action.signs],
            now_utc(self._wall_ms() / 1000),
            # An admin certificate has no DNS name, so it cannot impersonate a member.
            dns=[host] if action.role is CertificateRole.MEMBER else [],
            uris=[f"parti://{host}/{action.role}"],
        )
        return {**files, "tls.crt": made.certificate, "tls.key": made.key}

    def _own_certificate(self, signs: str) -> KeyPair:
        now = now_utc(self._wall_ms() / 1000)
        held = self._own.get(signs)
        if held is None or is_due(held.certificate, now):
            [ca] = [p for p in self.authority.pairs if digest_of(p.certificate) == signs]
            held = self._own[signs] = issue(ca, now, uris=["parti:///operator"])
        return held


def _certificates(pairs: Iterable[tuple[str, KeyPair]]) -> dict[str, bytes]:
    return {name: pair.certificate for name, pair in pairs}


def _user_identity(secret: Object) -> Identity:
    """Return the identity in a user-supplied Secret, which members and the operator share."""
    certificate, key, trusted = without_marks(_files_of(secret)).values()
    return Identity(certificate, key, trusted, name_of(certificate))


def _cluster_name(secret: Object) -> str:
    """Return the DNS name that members with this Secret demand of their peers, or ""."""
    try:
        return _user_identity(secret).cluster
    except ValueError:
        return ""


def _digests(secret: Object) -> tuple[str, str]:
    files = without_marks(_files_of(secret))
    return digest_of(files["tls.crt"]), digest_of(files["ca.crt"])


def _files_of(secret: Object) -> dict[str, bytes]:
    return {name: file_of(secret, name) for name in FILES}


def _name(seen: SecretSeen | None) -> str:
    return seen.name if seen is not None else ""


def _is_taken(ref: ClusterRef, secret: Object | None) -> bool:
    if secret is None:
        return False
    return not facts.is_controlled_by(secret, ref.uid) or _has_other_certificate(secret)


def _has_other_certificate(secret: Object) -> bool:
    """Return whether another tool has written the Secret.

    Its owner reference does not show that, because cert-manager leaves the reference unchanged.
    """
    return is_of_another_tool(file_of(secret, "tls.crt"))


def _member_secret(ref: ClusterRef, held: _CachedSecrets) -> str:
    """Return the name of the members' Secret. A cluster keeps the one that it has."""
    usual, former = names.tls_secret(ref.name), names.former_tls_secret(ref.name)
    free = [name for name in (usual, former) if not _is_taken(ref, held.objects[name])]
    if held.mounted in free:
        return held.mounted
    existing = [name for name in free if held.objects[name] is not None]
    return (*existing, *free, usual)[0]


def _is_overwritten(ref: ClusterRef, held: _CachedSecrets) -> bool:
    """Return whether the operator's Secret that pods mount now belongs to another tool.

    If that tool has recreated the Secret, it looks like one that the user has named in
    `spec.tls.secretName`, except that it lacks a CA.
    """
    secret = held.objects.get(held.mounted)
    is_own_name = held.mounted in (names.tls_secret(ref.name), names.former_tls_secret(ref.name))
    if secret is None or not is_own_name or not _is_taken(ref, secret):
        return False
    return facts.is_controlled_by(secret, ref.uid) or not file_of(secret, "ca.crt")


def _adopted(ref: ClusterRef, secret: Object) -> Object:
    return {**secret, "metadata": {**secret["metadata"], "ownerReferences": [owner_reference(ref)]}}


def _secret(ref: ClusterRef, action: WriteCertificate, files: dict[str, bytes]) -> dict[str, Any]:
    """Build the Secret. Its spec hash excludes the data, so it reveals nothing about the key."""
    kind = (SECRET.api_version, SECRET.name)
    body = {"type": "kubernetes.io/tls"}
    metadata = with_record(action.metadata, {"name": action.secret})
    made = owned(ref, kind=kind, component="tls", metadata=metadata, body=body)
    return {**made, "data": as_data(files)}
