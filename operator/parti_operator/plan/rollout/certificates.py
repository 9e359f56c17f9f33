"""Plan the content of the Secrets with the members' and the administrators' certificates. Pure.

A CA is rotated without a change of the TLS mode: members first trust both CAs, then get a
certificate of the new one, and last distrust the old one.
"""

from dataclasses import replace

from parti_operator.actions import WriteCertificate
from parti_operator.observed import CertificateRole, SecretSeen, TlsSeen
from parti_operator.plan.model.cluster_state import ClusterState


def plan_certificates(state: ClusterState, tls: TlsSeen) -> tuple[WriteCertificate, ...]:
    """Return the next writes of the Secrets. All have the spec's metadata, as policies demand."""
    common = state.spec.common_metadata
    outdated = (
        _write(seen, role, "", ())
        for role, seen in _secrets(tls).items()
        if seen.version and not (seen.taken or seen.problem) and seen.metadata != common
    )
    return tuple(replace(each, metadata=common) for each in _next_files(state, tls) or outdated)


def _secrets(tls: TlsSeen) -> dict[CertificateRole, SecretSeen]:
    return {CertificateRole.MEMBER: tls.member, CertificateRole.ADMIN: tls.admin}


def _next_files(state: ClusterState, tls: TlsSeen) -> tuple[WriteCertificate, ...]:
    """Return the next write of a certificate Secret, if any.

    Missing and expiring certificates are written at once. Before a new CA signs, or an old one is
    distrusted, all members must have loaded the current files.
    """
    if not tls.authorities:
        return ()
    member = _member_certificate(state, tls)
    if member is not None:
        return (member,)
    signs = tls.member.issuer if tls.member.issuer in tls.authorities else tls.authorities[0]
    trusted = tls.member.authorities
    admin = tls.admin
    if admin.taken or (
        not (admin.problem or admin.due) and (admin.issuer, admin.authorities) == (signs, trusted)
    ):
        return ()
    return (_write(admin, CertificateRole.ADMIN, signs, trusted),)


def plan_renewals(state: ClusterState) -> tuple[WriteCertificate, ...]:
    """Return only the renewals of expiring certificates, with the same issuer and trusted CAs."""
    tls = state.observed.tls
    if tls is None or tls.mounted != tls.member.name:
        return ()
    return tuple(
        _write(seen, role, seen.issuer, seen.authorities)
        for role, seen in _secrets(tls).items()
        if seen.due and not seen.taken and seen.issuer in tls.authorities
    )


def _member_certificate(state: ClusterState, tls: TlsSeen) -> WriteCertificate | None:
    seen, newest = tls.member, tls.authorities[0]
    role = CertificateRole.MEMBER
    if seen.problem:
        # Running pods trust the previous CA, unless the admin Secret shows that it was retired.
        running = bool(state.observed.pods) or tls.has_orphans
        if running and tls.admin.authorities != (newest,):
            return _write(seen, role, tls.authorities[-1], tls.authorities)
        return _write(seen, role, newest, (newest,))
    both = tuple(dict.fromkeys((*seen.authorities, newest)))
    if seen.due:
        return _write(seen, role, seen.issuer if seen.issuer in tls.authorities else newest, both)
    if newest not in seen.authorities:
        return _write(seen, role, "", both)
    if seen.issuer != newest:
        return _write(seen, role, newest, both) if _all_have_loaded(state, seen) else None
    if seen.authorities != (newest,) and _all_have_loaded(state, seen):
        return _write(seen, role, "", (newest,))
    return None


def _write(
    seen: SecretSeen, role: CertificateRole, signs: str, trusted: tuple[str, ...]
) -> WriteCertificate:
    return WriteCertificate(seen.name, role, signs, trusted, seen.version, seen.metadata)


def _all_have_loaded(state: ClusterState, seen: SecretSeen) -> bool:
    """Return whether every pod answers, and those with TLS have loaded this Secret's files."""
    for pod in state.observed.pods:
        sidecar = state.sidecar(pod)
        if sidecar is None:
            return False
        reported = sidecar.tls
        wanted = (seen.certificate, seen.trusted)
        if reported is not None and (reported.certificate, reported.trusted) != wanted:
            return False
    return sees_all_pods(state)


def sees_all_pods(state: ClusterState) -> bool:
    """Return whether no orphaned pod is missing from the observation."""
    return state.observed.tls is None or not state.observed.tls.has_orphans
