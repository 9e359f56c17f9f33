"""The rules for a server and its gateway that depend on the running pods. Pure.

A spec that would introduce a fault is invalid. If the pods already have that fault, as after an
upgrade of the operator, the cluster is managed as before, and its status has a warning.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from parti_common.formats.gateway_routes import Route, routes_from_json
from parti_common.formats.route_changes import key_change
from parti_common.kube.stop_hooks import WAITING_HOOK, skips_handover
from parti_operator import names
from parti_operator.spec.gateway import HOOK_VARIABLES
from parti_operator.spec.problems import InvalidSpecError, Problem
from parti_operator.spec.values import ClusterSpec

_STALE: Final = Problem(
    "spec.gateway",
    "a key that returns to a server would meet its stale memory: set evictPath or partitionsPath, "
    "or set noStaleState to true if the server keeps no state that can go stale",
)

Pod = Mapping[str, Any]


class _Fault(NamedTuple):
    problem: Problem
    is_new: bool  # the running pods do not have it


def check_server(
    cluster: ClusterSpec, stateful_set: Mapping[str, Any] | None, running: Iterable[str] = ()
) -> None:
    """Raise InvalidSpecError if the spec has a fault that the live StatefulSet does not have.

    `running` has `routes_of` each pod. During a roll, they differ from the StatefulSet's.
    """
    pod = {} if stateful_set is None else stateful_set["spec"]["template"]["spec"]
    if problems := [each.problem for each in _faults(cluster, pod, running) if each.is_new]:
        raise InvalidSpecError(problems)


def server_warnings(cluster: ClusterSpec) -> list[str]:
    """Return a warning for each fault of the spec, and one if `allowKeyChange` is set.

    `check_server` rejects only new faults, so those of the running pods are reported here.
    """
    found = [str(each.problem) for each in _faults(cluster, {}, ())]
    if cluster.gateway is not None and cluster.gateway.allows_key_change:
        found.append(
            "spec.gateway.allowKeyChange lets an update send one key to two servers: remove it "
            "when all pods and senders have the new routes"
        )
    return found


def routes_of(pod: Pod) -> str:
    """Return the gateway's routes in the spec of a pod, as its variable has them, or ""."""
    variables = _variables(_container(pod, names.SIDECAR_CONTAINER))
    return variables.get(names.GATEWAY_ROUTES_VARIABLE, "")


def _faults(cluster: ClusterSpec, pod: Pod, running: Iterable[str]) -> Iterator[_Fault]:
    if cluster.server is not None:
        name = cluster.server.container
        if skips_handover(_container(cluster.template["spec"], name)):
            live = _container(pod, name)
            was_server = names.URL_VARIABLE in _variables(live)
            yield _Fault(_own_hook(name), not (was_server and skips_handover(live)))
    if (gateway := cluster.gateway) is None:
        return
    variables = _variables(_container(pod, names.SIDECAR_CONTAINER))
    routes = _routes(routes_of(pod))
    if not gateway.forgets:
        yield _Fault(_STALE, not routes or not HOOK_VARIABLES.isdisjoint(variables))
    if not gateway.allows_key_change and (change := _new_change(routes, gateway.routes, running)):
        remedy = "use a new path, or set allowKeyChange to true if no client uses this one now"
        yield _Fault(Problem("spec.gateway.routes", f"{change}: {remedy}"), is_new=True)


def _new_change(live: Sequence[Route], wanted: Sequence[Route], running: Iterable[str]) -> str:
    """Describe a change of a key since the StatefulSet's routes, or since those of an older pod.

    A roll that already changes a key must be able to end, so the pods that it replaces are skipped.
    """
    older = (each for each in map(_routes, sorted({*running})) if not key_change(each, live))
    return next(filter(None, (key_change(each, wanted) for each in (live, *older))), "")


def _own_hook(container: str) -> Problem:
    text = (
        f"the preStop hook of container {container} does not wait for the handover, so the server "
        f"would stop while it owns keys: remove the hook, or write `{WAITING_HOOK}`"
    )
    return Problem("spec.template", text)


def _container(pod: Pod, name: str) -> Mapping[str, Any]:
    containers = (*(pod.get("initContainers") or ()), *(pod.get("containers") or ()))
    return next((each for each in containers if each["name"] == name), {})


def _variables(container: Mapping[str, Any]) -> dict[str, str]:
    return {row["name"]: row.get("value", "") for row in container.get("env") or ()}


def _routes(variable: str) -> tuple[Route, ...]:
    """Return the routes in the sidecar's variable. With damaged ones, no sidecar starts."""
    try:
        return routes_from_json(variable.replace("$$", "$"))
    except ValueError:
        return ()
