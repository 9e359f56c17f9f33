"""Applications' containers for the tests of the pod template."""

from typing import Any

HTTP = {"port": 8080}


def two(**server: Any) -> dict[str, Any]:
    containers = [{"name": "logs", "image": "a"}, {"name": "app", "image": "b", **server}]
    return {"spec": {"containers": containers}}


def variables(container: dict[str, Any]) -> dict[str, str]:
    return {row["name"]: row["value"] for row in container["env"] if "value" in row}
