"""Resolve the environment variables of a pod's sidecar as the kubelet would."""

from parti_operator.children import stateful_set
from parti_operator.spec import ClusterSpec


def environment(cluster: ClusterSpec, pod: str) -> dict[str, str]:
    """Return the sidecar's variables with field references and `$(NAME)` expanded."""
    template = stateful_set(cluster, 3)["spec"]["template"]
    values: dict[str, str] = {}
    for row in template["spec"]["initContainers"][0]["env"]:
        text = pod if "valueFrom" in row else row["value"]
        for name, value in values.items():
            text = text.replace(f"$({name})", value)
        values[row["name"]] = text
    return values
