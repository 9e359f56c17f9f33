"""Leave out the pod labels that would bypass the gateway, and follow up what selects them. Pure."""

from typing import Final

from parti_cli.convert.draft import POD, Draft
from parti_cli.convert.selectors import fields_named, keys_of, selects
from parti_cli.convert.source import Source, labels_of, name_of
from parti_common.kube.clusters import CLUSTER_LABEL, INSTANCE_LABEL, PEER_PORT, standard_labels

__all__ = ["follow_selectors", "leave_out_labels", "new_labels"]

_METADATA: Final = ("spec", "template", "metadata")
_REVISIONS: Final = {"pod-template-hash": "controller-revision-hash"}


def new_labels(draft: Draft) -> dict[str, str]:
    """Return the labels of the new pods, with those that the operator adds."""
    return {
        **standard_labels(draft.name, "member"),
        **draft.spec["template"].get("metadata", {}).get("labels", {}),
        CLUSTER_LABEL: draft.name,
    }


def leave_out_labels(draft: Draft, source: Source) -> None:
    """Remove the labels that the Services select, and those that identify the Deployment's pods.

    The latter are what a Service outside the input most likely selects.
    """
    labels = labels_of(source.deployment)
    selectors = [each["spec"]["selector"] for each in source.services]
    own = keys_of(source.deployment["spec"].get("selector", {})) or set(labels)
    dropped = {key: labels[key] for key in labels if key in own.union(*selectors)}
    if not dropped:
        return
    kept = {key: value for key, value in labels.items() if key not in dropped}
    listed = ", ".join(f"`{key}: {value}`" for key, value in dropped.items())
    text = (
        f"Without {listed}, by which a Service would reach the server past the gateway. Whatever "
        f"else selects these pods needs the selector `{draft.selector}`."
    )
    draft.write((*_METADATA, "labels"), kept, text)
    selectors = selectors or [dropped]
    if any(each.items() <= new_labels(draft).items() for each in selectors):
        text = "The operator's value for this label is the one that a Service selects."
        draft.write((*_METADATA, "labels", INSTANCE_LABEL), f"{draft.name}-parti", text)
    for _, reference in fields_named("fieldPath", draft.pod):
        for key in (
            key for key in dropped if reference["fieldPath"] == f"metadata.labels['{key}']"
        ):
            draft.warnings.append(
                f"The pod reads its label {key}, which is left out. Replace that fieldRef by the "
                f"value {dropped[key]}."
            )
    _name_shared_services(draft, source)


def _name_shared_services(draft: Draft, source: Source) -> None:
    for service in source.services:
        selector = service["spec"]["selector"].items()
        others = [
            each for each in source.of_kind("Deployment") if selector <= labels_of(each).items()
        ]
        if others:
            draft.warnings.append(
                f"The Service {name_of(service)} also selects the Deployment "
                f"{', '.join(map(name_of, others))}, which gets no requests from it after the "
                "patch. Give that a Service of its own if it must."
            )


def follow_selectors(draft: Draft, source: Source) -> None:
    """Let the template's own rules select the new pods, and name policies and budgets."""
    before, after = labels_of(source.deployment), new_labels(draft)
    for path, term in list(fields_named("labelSelector", draft.pod)):
        if keys := term.get("matchLabelKeys"):
            term["matchLabelKeys"] = [_REVISIONS.get(key, key) for key in keys]
        if not selects(term["labelSelector"], before):
            continue
        if not selects(term["labelSelector"], after):
            term["labelSelector"] = {"matchLabels": {CLUSTER_LABEL: draft.name}}
            text = "This selected the Deployment's pods, by labels that are left out."
            draft.comments[*POD, *path, "labelSelector"] = text
        elif path[1:3] == ("podAntiAffinity", "requiredDuringSchedulingIgnoredDuringExecution"):
            draft.warnings.append(
                "The required podAntiAffinity also keeps the new pods away from the Deployment's. "
                "If there are too few nodes for both, scale the Deployment down."
            )
    _name_policies_and_budgets(draft, source, before, after)


def _name_policies_and_budgets(
    draft: Draft, source: Source, before: dict[str, str], after: dict[str, str]
) -> None:
    for policy in source.of_kind("NetworkPolicy"):
        selector = policy.get("spec", {}).get("podSelector", {})
        if selects(selector, before) or selects(selector, after):
            ports = f"{PEER_PORT} to {draft.reserved_ports[-1]}"
            draft.warnings.append(
                f"The NetworkPolicy {name_of(policy)} restricts the Deployment's pods. For the new "
                f"ones, also allow the sidecars' ports {ports}; the manual's page Security says "
                "from where."
            )
    for budget in source.of_kind("PodDisruptionBudget"):
        selector = budget.get("spec", {}).get("selector")
        if selector is not None and (selects(selector, before) or selects(selector, after)):
            draft.budgets.append(name_of(budget))
            draft.warnings.append(
                f"The cluster has its own PodDisruptionBudget, and a pod with two cannot be "
                f"evicted. Delete {name_of(budget)} with the Deployment, and see spec.disruption."
            )
