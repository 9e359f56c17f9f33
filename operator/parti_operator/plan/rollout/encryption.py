"""Plan the members' TLS mode, and the Secret that their pods mount. Pure.

A running cluster moves one mode at a time, in either direction. `accept` accepts TLS and plaintext
and dials in plaintext, `prefer` accepts both and dials with TLS, and `require` allows only TLS.
Adjacent modes can communicate, so the next mode is written once every pod reports the current one.
A new cluster starts at `require`. Pods read the mode from a ConfigMap at run time.

Only `tls.enabled: false` lowers the mode, or lets pods do without a Secret. Pods switch to another
Secret if members with either one can connect, or while all of them still dial in plaintext. Any
other way to plaintext is refused: a new cluster is not created, and a running one keeps its pods.
"""

from dataclasses import dataclass, replace
from typing import Final

from parti_operator import names
from parti_operator.actions import WriteCertificate
from parti_operator.children import tls_secret_of, written_mode
from parti_operator.observed import ChildKey, PodSeen, SecretSeen, TlsMode, TlsSeen
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.certificates import plan_certificates, sees_all_pods

_CHANGING: Final = "Changing"
_ENCRYPTED: Final = "Encrypted"
_NO_RIGHTS: Final = "NoRights"
_NAMED_MAX: Final = 3  # pods to name in one message
_STEPS: Final = tuple(TlsMode)


@dataclass(frozen=True, slots=True)
class Encryption:
    """The TLS settings to apply, and the state to report in the Encrypted condition."""

    secret: str = ""  # the Secret that pods should mount; "" for none
    mode: str = ""  # the TLS mode to write; "" without a Secret
    pods_stay: bool = False  # keep the pod template, since the spec's Secret cannot be used yet
    certificates: tuple[WriteCertificate, ...] = ()
    reason: str = "NotOffered"  # the reason to report in the Encrypted condition
    message: str = ""
    complete: bool = False
    waits: bool = False  # members have yet to load the mode or certificates last written
    behind_spec: bool = False  # members have not yet reached the TLS state in the spec
    refusal: tuple[str, str] | None = None  # the reason and remedy, if only a user can go on
    blocks: bool = False  # the refusal keeps the cluster from being created


NOTHING: Final = Encryption()


@dataclass(frozen=True, slots=True)
class _Choice:
    """The Secret and the mode for this pass, and those that the cluster is moving to."""

    secret: str
    mode: str
    wanted: str  # the Secret that pods should mount in the end
    goal: str  # the mode to reach with `secret`


def plan_encryption(state: ClusterState) -> Encryption:
    """Return the Secret to mount, the next TLS mode, certificate writes and the condition."""
    tls = state.observed.tls
    if tls is None:
        return NOTHING
    if (choice := _choose(state, tls)) is not None:
        planned, refusal = _with_secret(state, tls, choice), _refusal(state, tls, choice)
    elif state.spec.tls.enabled is False:
        return Encryption(reason="Disabled", message="spec.tls.enabled is false")
    else:
        refusal = _why_not(tls)
        planned = Encryption(reason=refusal[0], message=refusal[1])
    if refusal is None:
        return planned
    blocks = not state.exists or (not planned.secret and state.observed.stateful_set is None)
    if blocks:
        planned = replace(planned, reason=refusal[0], message=refusal[1])
    return replace(planned, refusal=refusal, blocks=blocks, pods_stay=True, behind_spec=False)


def _with_secret(state: ClusterState, tls: TlsSeen, choice: _Choice) -> Encryption:
    reason, message = _condition(state, tls, choice)
    pods_stay, is_own = choice.secret != choice.wanted, choice.secret == tls.member.name
    changes_ca = is_own and len(tls.member.authorities) > 1
    return Encryption(
        secret=choice.secret,
        mode=choice.mode,
        pods_stay=pods_stay,
        certificates=plan_certificates(state, tls) if is_own else (),
        reason=reason,
        message=message,
        complete=reason == _ENCRYPTED,
        waits=reason == _CHANGING or changes_ca or (pods_stay and bool(tls.shares_trust)),
        behind_spec=pods_stay or (reason == _CHANGING and _is_behind_spec(state, choice.goal)),
    )


def _choose(state: ClusterState, tls: TlsSeen) -> _Choice | None:
    """Return the Secret and the mode, or None if pods are to mount no Secret."""
    wanted = _wanted(state, tls, _presumed(state, tls) if tls.mounted is None else tls.mounted)
    mounted = wanted if tls.mounted is None else tls.mounted
    changes_secret = mounted not in ("", wanted) and state.exists
    stays = changes_secret and not (_dial_plain(state) or _may_switch(state, tls, wanted))
    secret = mounted if stays else wanted
    if not secret:
        return None
    to_accept = changes_secret and (not wanted or _written(state) == TlsMode.ACCEPT)
    goal = TlsMode.ACCEPT if to_accept else _goal(state, tls, secret)
    # A new cluster can start in the goal mode, unless pods without certificates may exist.
    is_encrypted = bool(mounted) and not _admits_plaintext(state)
    begins = not state.exists and (is_encrypted or state.observed.stateful_set is None)
    # A mode written before the members had certificates does not count.
    written = _next_mode(state, tls, goal) if mounted else TlsMode.ACCEPT
    return _Choice(secret, goal if begins else written, wanted, goal)


# --- modes


def _written(state: ClusterState) -> str:
    """Return the TLS mode last written to the ConfigMap, or "" if the ConfigMap is missing."""
    held = state.observed.children.get(ChildKey("ConfigMap", names.tls_mode(state.ref.name)))
    return written_mode(held) if held is not None else ""


def _admits_plaintext(state: ClusterState) -> bool:
    return _written(state) in (TlsMode.ACCEPT, TlsMode.PREFER)


def _next_mode(state: ClusterState, tls: TlsSeen, goal: str) -> str:
    """Return the mode to write: one step towards `goal` if it is safe, else the current one."""
    written = _written(state)
    if written not in _STEPS:
        return _mode_of_members(state, tls)
    up = written != goal and _STEPS.index(goal) > _STEPS.index(written)
    if written == goal or not _all_are_at(state, written, ready=not up):
        return written
    if up and not _members_agree(state):
        return written
    if _senders_behind(state, written) or (up and _senders_without_certificate(state)):
        return written
    return _STEPS[_STEPS.index(written) + (1 if up else -1)]


def _senders_behind(state: ClusterState, mode: str) -> bool:
    """Return whether a sender has not yet loaded `mode` from the shared ConfigMap."""
    reported = state.view.senders_tls.values() if state.view is not None else ()
    return any(each is not None and each.mode != mode for each in reported)


def _senders_without_certificate(state: ClusterState) -> list[str]:
    """Return the senders that lack the members' current CAs, which TLS would lock out."""
    trusted = {each.tls.trusted for each in state.observed.sidecars.values() if each.tls}
    reported = state.view.senders_tls if state.view is not None else {}
    return sorted(
        name for name, tls in reported.items() if tls is None or tls.trusted not in trusted
    )


def _mode_of_members(state: ClusterState, tls: TlsSeen) -> str:
    """Infer the mode after its ConfigMap was deleted: the lowest that a member reports."""
    reported = [each.tls.mode for each in state.observed.sidecars.values() if each.tls is not None]
    if reported:
        return min(reported, key=_STEPS.index)
    return TlsMode.ACCEPT if "" in tls.of_pods else TlsMode.REQUIRE


def _all_are_at(state: ClusterState, mode: str, *, ready: bool = False) -> bool:
    """Return whether all pods report `mode`; with `ready`, skip unready pods without TLS state."""
    pods = state.observed.pods
    reported = [
        state.sidecar(pod) for pod in pods if not ready or pod.ready or _has_tls(state, pod)
    ]
    return sees_all_pods(state) and all(s and s.tls and s.tls.mode == mode for s in reported)


def _all_require_tls(state: ClusterState) -> bool:
    """Return whether no member accepts plaintext, although some pods may not answer.

    A member never leaves `require` unless another mode is written, and one that is not running will
    read the mode when it starts.
    """
    was_complete = _was_encrypted(state) and _written(state) == TlsMode.REQUIRE
    for pod in state.observed.pods:
        if (sidecar := state.sidecar(pod)) is not None:
            if sidecar.tls is None or sidecar.tls.mode != TlsMode.REQUIRE:
                return False
        elif not was_complete and pod.node and pod.sidecar_exit_code is None:
            return False
    return sees_all_pods(state)


def _was_encrypted(state: ClusterState) -> bool:
    rows = (row for row in state.status.get("conditions", ()) if row["type"] == "Encrypted")
    return any(row["status"] == "True" for row in rows)


def _is_behind_spec(state: ClusterState, goal: str) -> bool:
    """Return whether the spec sets TLS and an answering member is not in the goal mode."""
    reported = (each.tls for each in state.observed.sidecars.values() if each.tls is not None)
    return state.spec.tls.is_asked_for and any(each.mode != goal for each in reported)


def _has_tls(state: ClusterState, pod: PodSeen) -> bool:
    sidecar = state.sidecar(pod)
    return sidecar is not None and sidecar.tls is not None


def _dial_plain(state: ClusterState) -> bool:
    """Return whether all members dial in plaintext, so that pods can change their Secret.

    Unready pods are not waited for, since a bad certificate may be what keeps them unready.
    """
    is_written = _written(state) == TlsMode.ACCEPT
    return is_written and _all_are_at(state, TlsMode.ACCEPT, ready=True)


def _members_agree(state: ClusterState) -> bool:
    """Return whether all pods are updated, have the same TLS files and no stale connections.

    A connection is stale if it predates the last reload, or is plaintext from `prefer` on.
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
    """Return the target TLS mode: `require`, unless that would lock the operator out.

    Without the user's Secret it has no client certificate, so a cluster that still accepts
    plaintext stops at `prefer`.
    """
    is_open = state.exists and _admits_plaintext(state)
    return TlsMode.PREFER if is_open and _is_forbidden(tls, secret) else TlsMode.REQUIRE


def _is_forbidden(tls: TlsSeen, secret: str) -> bool:
    """Return whether this is the user's Secret, and the operator may not read it."""
    return tls.given is not None and tls.given.name == secret and not tls.given.readable


# --- choice of the Secret


def _presumed(state: ClusterState, tls: TlsSeen) -> str:
    """Return the Secret that a cluster without pods is presumed to have used, or "".

    A cluster that has used TLS waits for its Secret instead of restarting in plaintext.
    """
    has_encrypted = state.exists and _written(state) in (TlsMode.PREFER, TlsMode.REQUIRE)
    return (state.spec.tls.secret or tls.member.name) if has_encrypted else ""


def _wanted(state: ClusterState, tls: TlsSeen, mounted: str) -> str:
    """Return the Secret that pods should mount, or "" for no TLS.

    Keep `mounted` while the desired Secret is unusable, since pods cannot start without it.
    """
    asked = state.spec.tls
    if asked.enabled is False:
        return ""
    if asked.secret:
        is_usable = tls.given is not None and not tls.given.problem
        return asked.secret if is_usable or not state.exists else mounted
    return tls.member.name if tls.authorities else mounted


def _may_switch(state: ClusterState, tls: TlsSeen, wanted: str) -> bool:
    """Return whether members with the Secret `wanted` can connect to the running ones over TLS.

    Members must have loaded the files that were compared. If the mounted Secret is gone, as when
    Kustomize has replaced it, the operator dials with the new one, so that a reply is the proof.
    """
    if not wanted or tls.shares_trust is False:
        return False
    live = state.observed.children.get(ChildKey("StatefulSet", names.stateful_set(state.ref.name)))
    if wanted in tls.of_pods or (live is not None and tls_secret_of(live) == wanted):
        return True
    loaded = [each.tls for each in state.observed.sidecars.values() if each.tls]
    if tls.shares_trust:
        return all((each.certificate, each.trusted) in tls.mounted_files for each in loaded)
    return tls.given is not None and {each.trusted for each in loaded} == {tls.given.trusted}


# --- messages

_GRANT_RIGHTS: Final = (
    "the operator may not manage Secrets in this namespace: grant it the permissions, or set"
    " spec.tls.secretName to your own Secret and let it read that"
)
_OR_PLAINTEXT: Final = "; to run without TLS, set spec.tls.enabled to false"


def _refusal(state: ClusterState, tls: TlsSeen, choice: _Choice) -> tuple[str, str] | None:
    """Return the reason and remedy if the spec's Secret could only be used with plaintext."""
    if choice.secret != choice.wanted and choice.goal != TlsMode.ACCEPT and not tls.shares_trust:
        return "AnotherCA", _another_ca(tls, choice)
    is_unreachable = choice.goal == TlsMode.PREFER or not state.exists
    if is_unreachable and _is_forbidden(tls, choice.secret) and choice.wanted:
        return _why_not(tls)
    return None


def _another_ca(tls: TlsSeen, choice: _Choice) -> str:
    steps = (
        f"restore {choice.secret} if it is gone, and change the CA in it, waiting two minutes after"
        " each step: add the new CA to ca.crt, replace tls.crt and tls.key, remove the old CA. Or "
    )
    return (
        f"pods keep the Secret {choice.secret}, because it is not known to share its CA and first"
        f" DNS name with {choice.wanted}. To switch, "
        f"{'' if choice.secret == tls.member.name else steps}set spec.tls.enabled to false until"
        " the condition Encrypted says Disabled, which admits plaintext meanwhile"
    )


def _condition(state: ClusterState, tls: TlsSeen, choice: _Choice) -> tuple[str, str]:
    """Return the reason and message of the Encrypted condition if pods mount a Secret."""
    is_own = choice.secret == tls.member.name
    if is_own and not tls.authorities:
        return _NO_RIGHTS, f"no certificate is renewed: {_GRANT_RIGHTS}"
    if not is_own and tls.mounted_fault and choice.goal != TlsMode.PREFER:
        return _unusable(tls.mounted_fault, "that pods mount")
    if choice.mode == TlsMode.REQUIRE and state.exists and _all_require_tls(state):
        reason, message = _ENCRYPTED, "members require mutual TLS"
    else:
        reason, message = _progress_reason(state, choice.mode, choice.goal)
    if tls.given and tls.given.problem and choice.wanted not in ("", tls.given.name):
        message += f"; pods keep the Secret {choice.secret}, because {_unusable(tls.given)[1]}"
    return reason, message


def _why_not(tls: TlsSeen) -> tuple[str, str]:
    """Return the reason and remedy if members cannot require TLS for lack of a Secret."""
    if tls.given is None:
        reason, text = _NO_RIGHTS, _GRANT_RIGHTS
    elif tls.given.readable:
        reason, text = _unusable(tls.given)
    else:
        reason = _NO_RIGHTS
        text = f"the operator may not read the Secret {tls.given.name}: give it a Role for that"
    return reason, text + _OR_PLAINTEXT


def _unusable(seen: SecretSeen, which: str = "in spec.tls.secretName") -> tuple[str, str]:
    """Return the reason and message for a Secret that is absent, unreadable or faulty."""
    reason = "SecretInvalid" if seen.version else "SecretMissing"
    return reason, f"the Secret {seen.name} {which} is unusable: {seen.problem}"


def _progress_reason(state: ClusterState, mode: str, goal: str) -> tuple[str, str]:
    """Return the reason and message of the Encrypted condition while TLS is incomplete."""
    if not state.exists:
        return "Beginning", "members are encrypted from the start"
    bare = [p.name for p in state.observed.pods if (s := state.sidecar(p)) and s.tls is None]
    if bare:
        text = "pods get certificates when they are next replaced; pending"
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
        return _CHANGING, f"members are switching to mode {mode}; pending: {listed}"
    if mode == TlsMode.ACCEPT and goal != mode and (bare := _senders_without_certificate(state)):
        text = "restart the pods of these senders, which then get the certificate"
        return "SendersWithoutCertificate", f"{text}: {', '.join(bare[:_NAMED_MAX])}"
    if mode == goal == TlsMode.PREFER:
        text = (
            "members use TLS but also accept plaintext, since the operator may not read the Secret"
        )
        return "OperatorWithoutCertificate", text
    return _CHANGING, f"all members are at mode {mode}, on their way to {goal}"
