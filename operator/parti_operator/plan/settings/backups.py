"""Plan the CronJob of `spec.backup`, and derive `status.backup` from it. Pure.

No problem with backups holds back the cluster: the CronJob is written after all other actions, and
missing permissions or a name conflict only show in `status.backup`.
"""

from typing import Any

from parti_operator import names
from parti_operator.actions import ApplyChild, DeleteChild
from parti_operator.children import CRON_JOB_KIND, backup_job, with_template_of_job
from parti_operator.observed import ChildKey, TlsMode
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.encryption import Encryption
from parti_operator.plan.rollout.objects import needs_write
from parti_operator.plan.rollout.release import may_have_old_pods

_NO_RIGHTS = (
    "the operator may not manage CronJobs: upgrade its role, then restart it or wait ten minutes"
)


def plan_backup_job(
    state: ClusterState, encryption: Encryption
) -> tuple[ApplyChild | DeleteChild, ...]:
    """Return the write or deletion that makes the CronJob match the spec, if any."""
    key, backup = _key(state), state.spec.backup
    live = state.observed.children.get(key)
    if backup is None:
        if live is None:
            return ()
        return (DeleteChild("batch/v1", key.kind, key.name, str(live["metadata"]["uid"])),)
    if _obstacle(state):
        return ()
    cluster = state.rendered
    if live is not None and may_have_old_pods(state):
        cluster = with_template_of_job(cluster, live)
    wanted = backup_job(cluster, backup, _client_secret(state, encryption))
    return (ApplyChild(wanted),) if needs_write(state, wanted) else ()


def backup_status(state: ClusterState) -> dict[str, Any] | None:
    """Return `status.backup`, or None without `spec.backup`.

    The time of the last success is kept if the CronJob is deleted and created again.
    """
    if state.spec.backup is None:
        return None
    live = state.observed.children.get(_key(state))
    runs = (live or {}).get("status") or {}
    before = state.status.get("backup") or {}
    # Kubernetes writes all times in UTC, so they sort as text.
    saved = max(runs.get("lastSuccessfulTime") or "", before.get("lastSuccessTime", ""))
    if live is None:
        phase, message = "Blocked", _obstacle(state) or "the CronJob is not created yet"
    elif (scheduled := runs.get("lastScheduleTime") or "") > saved:
        pods = f"kubectl describe pods -l {names.BACKUP_LABEL}={state.ref.name}"
        phase, message = "Due", f"the run of {scheduled} has not succeeded yet: see `{pods}`"
    elif saved:
        phase, message = "Saved", ""
    else:
        phase, message = "Scheduled", "no backup has been saved yet"
    status = {"state": phase, "lastSuccessTime": saved, "message": message}
    return {name: value for name, value in status.items() if value}


def _key(state: ClusterState) -> ChildKey:
    return ChildKey(CRON_JOB_KIND, names.backup_job(state.ref.name))


def _obstacle(state: ClusterState) -> str:
    """Return why the CronJob cannot be written now, or ""."""
    if CRON_JOB_KIND not in state.observed.optional_kinds:
        return _NO_RIGHTS
    if _key(state) in state.observed.foreign:
        return f"the CronJob {_key(state).name} has another owner: delete it"
    return "" if state.exists else "the cluster is not bootstrapped yet"


def _client_secret(state: ClusterState, encryption: Encryption) -> str:
    """Return the Secret with the job's certificate, or "" while some members may lack TLS.

    The members' Secret is used if there is no admin Secret of the same CA.
    """
    tls = state.observed.tls
    if tls is None or encryption.mode in ("", TlsMode.ACCEPT):
        return ""
    is_issued = encryption.secret == tls.member.name and not state.spec.tls.secret
    return tls.admin.name if is_issued and not tls.admin.taken else encryption.secret
