"""How far members encrypt what they say to each other, and what their Secrets hold. Pure.

A running cluster goes up by steps, and down by the same: `accept` takes both kinds and dials plain,
`prefer` takes both and dials with TLS, `require` is TLS alone. Members of neighbouring steps reach
each other, so the next one comes when every pod says that it has taken the last. A new cluster
begins at the top. Which step it is stands in a ConfigMap that pods read while they run.

Pods get other certificates, or none, only while all of them dial plain: until then they stay as
they are. Another CA needs no such way down, see `plan_certificates`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from parti_operator import names
from parti_operator.actions import WriteCertificate
from parti_operator.children import written_mode
from parti_operator.observed import (
    CertificateRole,
    ChildKey,
    PodSeen,
    SecretSeen,
    TlsMode,
    TlsSeen,
)
from parti_operator.plan.model.cluster_state import ClusterState

_CHANGING: Final = "Changing"
# The first one that no program can follow which knows nothing of encryption.
_LEVEL_MIN: Final = 2
_NAMED_MAX: Final = 3  # pods in one sentence
_STEPS: Final = tuple(TlsMode)


@dataclass(frozen=True, slots=True)
class Encryption:
    """What is to be done for it, and how it stands."""

    secret: str = ""  # that the pods mount; "": none
    mode: str = ""  # what the members are told; "" without a Secret
    pods_stay: bool = False  # until all dial plain
    certificates: tuple[WriteCertificate, ...] = ()
    reason: str = "NotOffered"  # of the condition
    message: str = ""
    complete: bool = False
    waits: bool = False  # for members to read what was written for them
    behind_spec: bool = False  # members are on their way to what people have asked for


NOTHING: Final = Encryption()


def plan_encryption(state: ClusterState) -> Encryption:
    """One look at Secrets, pods and what members say of their certificates."""
    tls = state.observed.tls
    if tls is None:
        return NOTHING
    wanted = _wanted(state, tls, _presumed(state, tls) if tls.mounted is None else tls.mounted)
    mounted = wanted if tls.mounted is None else tls.mounted
    pods_stay = mounted not in ("", wanted) and not _dial_plain(state)
    secret = mounted if pods_stay else wanted
    if not secret:
        return Encryption(reason=_why_not(state, tls), message=_WHY_NOT[_why_not(state, tls)])
    changing = mounted not in ("", wanted) and state.exists
    goal = TlsMode.ACCEPT if changing else _goal(state, tls, secret)
    # Nobody speaks with anybody yet, unless pods without certificates are there already.
    begins = not state.exists and (bool(mounted) or state.observed.stateful_set is None)
    # What members were told before they had certificates does not count.
    written = _next_mode(state, goal) if mounted else TlsMode.ACCEPT
    mode = goal if begins else written
    complete = mode == TlsMode.REQUIRE and state.exists and _all_are_at(state, mode)
    reason, message = _progress_reason(state, mode, goal)
    if secret == tls.member.name and not tls.authorities:
        complete, reason, message = False, "NoRights", f"no certificate is renewed: {_NO_RIGHTS}"
    elif secret != tls.member.name and not tls.mounted_serves and goal != TlsMode.PREFER:
        message = f"pods mount the Secret {secret}: restore it, and let the operator read it"
        complete, reason = False, "SecretMissing"
    changes_ca = secret == tls.member.name and len(tls.member.authorities) > 1
    return Encryption(
        secret=secret,
        mode=mode,
        pods_stay=pods_stay,
        certificates=plan_certificates(state, tls) if secret == tls.member.name else (),
        reason="Encrypted" if complete else reason,
        message="members speak TLS alone, and know every caller" if complete else message,
        complete=complete,
        waits=reason == _CHANGING or changes_ca,
        behind_spec=pods_stay or (reason == _CHANGING and _is_behind_spec(state, goal)),
    )


# --- certificates


def plan_certificates(state: ClusterState, tls: TlsSeen) -> tuple[WriteCertificate, ...]:
    """The next write, if any. What the members need to go on is written without asking them; they
    are asked before a CA signs that they may not trust yet, and before one is not trusted any more.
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
    """Only what keeps certificates from running out: the same CA signs, the same are trusted."""
    tls = state.observed.tls
    if tls is None or tls.mounted != tls.member.name:
        return ()
    secrets = {CertificateRole.MEMBER: tls.member, CertificateRole.ADMIN: tls.admin}
    return tuple(
        _write(seen, role, seen.issuer, seen.authorities)
        for role, seen in secrets.items()
        if seen.due and not seen.taken and seen.issuer in tls.authorities
    )


def _member_certificate(state: ClusterState, tls: TlsSeen) -> WriteCertificate | None:
    seen, newest = tls.member, tls.authorities[0]
    role = CertificateRole.MEMBER
    if seen.problem:
        # Whoever runs trusts the former CA, unless the admin's Secret shows that it was retired.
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
    return WriteCertificate(seen.name, role, signs, trusted, seen.version)


def _all_have_loaded(state: ClusterState, seen: SecretSeen) -> bool:
    """Whether every pod that has a certificate has read these files. Who is silent has not."""
    for pod in state.observed.pods:
        sidecar = state.sidecar(pod)
        if sidecar is None:
            return False
        reported = sidecar.tls
        wanted = (seen.certificate, seen.trusted)
        if reported is not None and (reported.certificate, reported.trusted) != wanted:
            return False
    return _sees_all_pods(state)


def _sees_all_pods(state: ClusterState) -> bool:
    return state.observed.tls is None or not state.observed.tls.has_orphans


# --- steps


def _written(state: ClusterState) -> str:
    """The mode that members were last told; "" without its ConfigMap."""
    held = state.observed.children.get(ChildKey("ConfigMap", names.tls_mode(state.ref.name)))
    return written_mode(held) if held is not None else ""


def _next_mode(state: ClusterState, goal: str) -> str:
    """One step towards the goal, if every pod has taken the last one."""
    written = _written(state)
    if written not in _STEPS:
        return _mode_of_members(state)
    up = written != goal and _STEPS.index(goal) > _STEPS.index(written)
    if written == goal or not _all_are_at(state, written, ready=not up):
        return written
    if up and (_may_roll_back(state) or not _members_agree(state)):
        return written
    if _senders_behind(state, written) or (up and _senders_without_certificate(state)):
        return written
    return _STEPS[_STEPS.index(written) + (1 if up else -1)]


def _senders_behind(state: ClusterState, mode: str) -> bool:
    """They read the same ConfigMap, each when its kubelet brings it."""
    reported = state.view.senders_tls.values() if state.view is not None else ()
    return any(each is not None and each.mode != mode for each in reported)


def _senders_without_certificate(state: ClusterState) -> list[str]:
    """Their pods were made before the members had this Secret: TLS would shut them out."""
    trusted = {each.tls.trusted for each in state.observed.sidecars.values() if each.tls}
    reported = state.view.senders_tls if state.view is not None else {}
    return sorted(
        name for name, tls in reported.items() if tls is None or tls.trusted not in trusted
    )


def _mode_of_members(state: ClusterState) -> str:
    """The step of a cluster whose ConfigMap was taken away; one without certificates is below."""
    reported = [each.tls.mode for each in state.observed.sidecars.values() if each.tls is not None]
    if reported:
        return min(reported, key=_STEPS.index)
    rows = (row for row in state.status.get("conditions", ()) if row["type"] == "Encrypted")
    is_encrypted = any(row["status"] == "True" for row in rows)
    return TlsMode.REQUIRE if is_encrypted else TlsMode.ACCEPT


def _all_are_at(state: ClusterState, mode: str, *, ready: bool = False) -> bool:
    """Whether every pod says so; `ready`: every one that serves or whose sidecar answers."""
    pods = state.observed.pods
    reported = [
        state.sidecar(pod) for pod in pods if not ready or pod.ready or _has_tls(state, pod)
    ]
    return _sees_all_pods(state) and all(s and s.tls and s.tls.mode == mode for s in reported)


def _is_behind_spec(state: ClusterState, goal: str) -> bool:
    """Only by what members say: one answer that comes too late is no change."""
    reported = (each.tls for each in state.observed.sidecars.values() if each.tls is not None)
    return state.spec.tls.is_asked_for and any(each.mode != goal for each in reported)


def _has_tls(state: ClusterState, pod: PodSeen) -> bool:
    sidecar = state.sidecar(pod)
    return sidecar is not None and sidecar.tls is not None


def _dial_plain(state: ClusterState) -> bool:
    """Whether pods can change their certificates. Those that do not serve are not waited for: it
    may be a certificate that keeps them from it.
    """
    is_written = _written(state) == TlsMode.ACCEPT
    return not state.exists or (is_written and _all_are_at(state, TlsMode.ACCEPT, ready=True))


def _may_roll_back(state: ClusterState) -> bool:
    """Whether people may still roll back to sidecars that know nothing of encryption, and could not
    if it had begun. Who asks for encryption does not want to.
    """
    if state.spec.tls.is_asked_for:
        return False
    return state.view is None or state.view.level < _LEVEL_MIN


def _members_agree(state: ClusterState) -> bool:
    """All have read the same files, and no connection is left from before they had: at `accept`
    they are plain, from `prefer` on none is. While pods are replaced, there may be two sorts.
    """
    stateful_set = state.observed.stateful_set
    newest = stateful_set.update_revision if stateful_set is not None else ""
    if not newest or any(pod.revision != newest for pod in state.observed.pods):
        return False
    reported = [
        each.tls for pod in state.observed.pods if (each := state.sidecar(pod)) and each.tls
    ]
    if any(each.outdated or (each.plain and each.mode != TlsMode.ACCEPT) for each in reported):
        return False
    return len({(each.certificate, each.trusted) for each in reported}) <= 1


def _goal(state: ClusterState, tls: TlsSeen, secret: str) -> str:
    """Who may not read a person's Secret cannot show who he is: members go on taking plain."""
    given = tls.given
    is_closed = given is not None and given.name == secret and not given.readable
    is_required = state.exists and _written(state) == TlsMode.REQUIRE  # a refusal may pass
    return TlsMode.PREFER if is_closed and not is_required else TlsMode.REQUIRE


# --- which Secret


def _presumed(state: ClusterState, tls: TlsSeen) -> str:
    """The Secret of a cluster without pods. One that has encrypted waits for it rather than begin
    again without.
    """
    has_encrypted = state.exists and _written(state) in (TlsMode.PREFER, TlsMode.REQUIRE)
    return (state.spec.tls.secret or tls.member.name) if has_encrypted else ""


def _wanted(state: ClusterState, tls: TlsSeen, mounted: str) -> str:
    """The Secret that the pods shall mount; pods that mount one which is missing do not start."""
    asked = state.spec.tls
    if asked.enabled is False:
        return ""
    if asked.secret:
        given = tls.given
        is_there = given is not None and not (given.readable and given.problem)
        return asked.secret if is_there or not state.exists else mounted
    if asked.enabled is None and state.spec.sidecar.names_image:
        return ""
    return tls.member.name if tls.authorities else mounted


# --- words

_NO_RIGHTS: Final = (
    "the operator may not keep Secrets, or not in this namespace: give it the rights, or name a"
    " Secret of yours by spec.tls.secretName"
)
_WHY_NOT: Final = {
    "Disabled": "spec.tls.enabled is false",
    "ImageNamed": (
        "spec.sidecar.image names an image, which may be too old for it: if it is of 0.2 or later,"
        " set spec.tls.enabled to true"
    ),
    "SecretMissing": "the Secret that spec.tls.secretName names cannot serve",
    "NoRights": _NO_RIGHTS,
}


def _why_not(state: ClusterState, tls: TlsSeen) -> str:
    asked = state.spec.tls
    if asked.enabled is False:
        return "Disabled"
    if asked.secret:
        return "SecretMissing"
    return "NoRights" if not tls.authorities else "ImageNamed"


def _progress_reason(state: ClusterState, mode: str, goal: str) -> tuple[str, str]:
    """Where a cluster is on its way."""
    if not state.exists:
        return "Beginning", "members are encrypted from the start"
    bare = [p.name for p in state.observed.pods if (s := state.sidecar(p)) and s.tls is None]
    if bare:
        text = "pods get certificates when they are replaced next, not yet"
        return "PodsWithoutCertificate", f"{text}: {', '.join(sorted(bare)[:_NAMED_MAX])}"
    behind = [
        pod.name
        for pod in state.observed.pods
        if (reported := state.sidecar(pod)) is None
        or reported.tls is None
        or reported.tls.mode != mode
    ]
    if behind:
        listed = ", ".join(sorted(behind)[:_NAMED_MAX])
        return _CHANGING, f"members go over to mode {mode}, not yet: {listed}"
    if mode == TlsMode.ACCEPT and goal != mode and _may_roll_back(state):
        text = (
            "members can encrypt, and begin when the cluster's level has risen: until then its"
            " sidecars can be rolled back to 0.1; spec.tls.enabled: true does not wait"
        )
        return "WaitsForLevel", text
    if mode == TlsMode.ACCEPT and goal != mode and (bare := _senders_without_certificate(state)):
        text = "restart the pods of these senders, which then get the certificate"
        return "SendersWithoutCertificate", f"{text}: {', '.join(bare[:_NAMED_MAX])}"
    if mode == goal == TlsMode.PREFER:
        text = (
            "members encrypt, and take plain calls of the operator, which may not read the Secret"
        )
        return "OperatorWithoutCertificate", text
    return _CHANGING, f"all members are at mode {mode}, on their way to {goal}"
