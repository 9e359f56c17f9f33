"""Write out each default of a Deployment's pod that the operator would replace by its own. Pure.

A line is left out where it would have no effect, because Pod Security refuses some of them.
"""

from typing import Any, Final

from parti_cli.convert.draft import POD, Draft
from parti_cli.convert.selectors import fields_named
from parti_cli.convert.source import Source, name_of
from parti_common.kube.clusters import USER_ID

__all__ = ["keep_defaults"]

_SECURITY: Final = (*POD, "securityContext")
_ENFORCED: Final = "pod-security.kubernetes.io/enforce"
_SECCOMP_ANNOTATION: Final = "seccomp.security.alpha.kubernetes.io/pod"
# The volumes that the kubelet creates for one pod, and those whose owner it never changes.
_OWN_VOLUMES: Final = {"emptyDir", "configMap", "secret", "downwardAPI", "projected", "name"}
_UNCHANGED_VOLUMES: Final = {"hostPath", "nfs", "image"}
_GROUP_READS: Final = 0o040


def keep_defaults(draft: Draft, source: Source) -> None:
    """Add the lines with which the new pods behave as the Deployment's."""
    _allow_root(draft)
    _keep_system_calls(draft, source)
    _keep_volume_group(draft)
    _keep_token(draft, source)
    _fit_quota(draft, source)
    if (
        draft.pod.get("hostNetwork")
        and draft.pod.get("dnsPolicy", "ClusterFirst") == "ClusterFirst"
    ):
        text = "The sidecars find each other through the cluster's DNS, also on the host's network."
        draft.write((*POD, "dnsPolicy"), "ClusterFirstWithHostNet", text)


def _security(draft: Draft) -> list[dict[str, Any]]:
    """Return the security context that is in effect for each container."""
    of_pod = draft.pod.get("securityContext", {})
    return [{**of_pod, **each.get("securityContext", {})} for each in draft.containers]


def _allow_root(draft: Draft) -> None:
    if not all("runAsNonRoot" in each or each.get("runAsUser") for each in _security(draft)):
        text = "As in the Deployment, an image may run as root. The operator's default forbids it."
        draft.write((*_SECURITY, "runAsNonRoot"), False, text)


def _keep_system_calls(draft: Draft, source: Source) -> None:
    if all("seccompProfile" in each for each in _security(draft)):
        return
    annotations = draft.spec["template"].get("metadata", {}).get("annotations", {})
    if annotations.get(_SECCOMP_ANNOTATION) in {"runtime/default", "docker/default"}:
        return  # the API server refuses a field that contradicts it
    if (level := source.namespace_labels.get(_ENFORCED, "privileged")) != "privileged":
        draft.warnings.append(
            f"The pods get the seccomp profile RuntimeDefault, because the Pod Security level "
            f"{level} refuses Unconfined. If the application needs system calls that it blocks, "
            "name a Localhost profile in securityContext.seccompProfile."
        )
        return
    text = (
        "The Deployment names no seccomp profile, and the operator's default is RuntimeDefault. "
        "Most servers run with that: delete this field to try it. You must delete it where Pod "
        "Security enforces the level baseline."
    )
    draft.write((*_SECURITY, "seccompProfile"), {"type": "Unconfined"}, text)


def _keep_volume_group(draft: Draft) -> None:
    """Keep the user's fsGroup as it works, or name what the sidecar's changes. It needs one."""
    security, volumes = draft.pod.get("securityContext", {}), draft.pod.get("volumes", [])
    lasting = [each["name"] for each in volumes if each.keys() - _OWN_VOLUMES - _UNCHANGED_VOLUMES]
    if "fsGroup" in security:
        if lasting and "fsGroupChangePolicy" not in security:
            text = "As in the Deployment. The operator's default looks only at a volume's root."
            draft.write((*_SECURITY, "fsGroupChangePolicy"), "Always", text)
        return
    cause = f"The sidecar needs an fsGroup for its disk, which is {USER_ID} by default. So"
    if lasting:
        draft.warnings.append(
            f"{cause} Kubernetes may give that group all files of the volume {', '.join(lasting)}. "
            "To keep their present group, set securityContext.fsGroup to it."
        )
    if private := [each["name"] for each in volumes if _has_private_files(each)]:
        draft.warnings.append(
            f"{cause} that group can read the files of the volume {', '.join(private)}, whatever "
            "their mode. If a program refuses such keys, as ssh does, let an init container copy "
            "them to an emptyDir."
        )


def _has_private_files(volume: dict[str, Any]) -> bool:
    modes = (at[name] for name in ("defaultMode", "mode") for _, at in fields_named(name, volume))
    return any(isinstance(mode, int) and not mode & _GROUP_READS for mode in modes)


def _keep_token(draft: Draft, source: Source) -> None:
    """Mount the token if the Deployment's pods have it, which their service account decides."""
    field = "automountServiceAccountToken"
    if field in draft.pod:
        return
    name = draft.pod.get("serviceAccountName") or "default"
    account = source.find("ServiceAccount", name)
    mounts = account is None or account.get(field, True)
    text = f"The service account {name} turns its token off."
    if mounts:
        unless = "" if account else f", or if the account `{name}` turns it off"
        text = (
            "A Deployment's pods get a token for the Kubernetes API, and the operator's do not. "
            f"Set this to false if the application needs none{unless}."
        )
    draft.write((*POD, field), mounts, text)


def _fit_quota(draft: Draft, source: Source) -> None:
    for quota in source.of_kind("ResourceQuota"):
        if "limits.cpu" in quota.get("spec", {}).get("hard", {}):
            text = f"The ResourceQuota {name_of(quota)} demands a CPU limit of every container."
            draft.write(("spec", "sidecar", "resources", "limits", "cpu"), "1", text)
