"""Find the workers that cannot serve although their pods may be ready. Pure.

Readiness does not show these problems. A pod stays ready while its database is down, and the leader
moves refused partitions to other members, which hides the refusal for as long as any are left.
"""

from collections.abc import Callable

from parti_operator.observed import SidecarSeen
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import LISTED_MAX, some_of


def worker_problem(state: ClusterState, ordinal: int) -> str:
    """Return why the pod's worker cannot serve, as a message, or "" if nothing is known."""
    lasting = database_problem(state, ordinal) or unhealthy_worker(state, ordinal)
    return lasting or refusal(state, ordinal)


def unhealthy_worker(state: ClusterState, ordinal: int) -> str:
    """Return a message if the pod's checks keep failing, or it has given up its partitions."""
    sidecar = _sidecar(state, ordinal)
    if sidecar is None or not sidecar.unhealthy:
        return ""
    return f"its worker is unhealthy: {sidecar.failed_check}"


def unpassed_check(state: ClusterState, ordinal: int) -> str:
    """Return a message if the pod's latest check has not passed, even if only once."""
    sidecar = _sidecar(state, ordinal)
    if sidecar is None or not sidecar.failed_check:
        return ""
    return f"its worker has yet to pass a check: {sidecar.failed_check}"


def database_problem(state: ClusterState, ordinal: int) -> str:
    """Return a message if the pod's entity worker or host cannot use its database, else ""."""
    sidecar = _sidecar(state, ordinal)
    if sidecar is None or not sidecar.database_problem:
        return ""
    return f"it cannot use the database: {sidecar.database_problem}"


def cpu_shortage(state: ClusterState, ordinal: int) -> str:
    """Return a message if the pod's sidecar lacks CPU, else ""."""
    sidecar = _sidecar(state, ordinal)
    if sidecar is None or not sidecar.lacks_cpu:
        return ""
    return "its sidecar lacks CPU: raise the limit or request in spec.sidecar.resources"


def refusal(state: ClusterState, ordinal: int) -> str:
    """Return a message if the pod's worker refuses all its partitions, or more than another does.

    A partition that fails on every worker counts against none, as in the leader's placement.
    """
    sidecar, member = _sidecar(state, ordinal), state.member_at(ordinal)
    if sidecar is None or member is None or not sidecar.partitions_failed:
        return ""
    with_worker = (_sidecar(state, state.ordinal(each)) for each in state.staying if each.ready)
    fewest = min((each.partitions_failed for each in with_worker if each is not None), default=0)
    serves_some = member.partitions_owned > member.partitions_refused
    if serves_some and sidecar.partitions_failed <= fewest:
        return ""
    return f"its worker refuses partitions: {sidecar.failure or 'see its log'}"


def worker_warnings(state: ClusterState) -> list[str]:
    """Return the warnings about attached workers for `status.warnings`."""
    return [text for check in (_stuck_handlers, _refused_everywhere) if (text := check(state))]


def _stuck_handlers(state: ClusterState) -> str:
    """Return a warning about the pods in which a handler runs long after its deadline, or ""."""
    sidecars = ((pod.name, state.sidecar(pod)) for pod in state.desired_pods)
    pods = [name for name, sidecar in sidecars if sidecar and sidecar.has_stuck_handler]
    if not pods:
        return ""
    return f"a handler is stuck in {some_of(pods)}: see the runbook PartiHandlerStuck"


def _refused_everywhere(state: ClusterState) -> str:
    """Return a message that names the partitions which every worker refuses, or "".

    Such a partition counts against no pod, so that a roll can repair it, but its calls fail.
    """
    ready = (member for member in state.members.values() if member.ready)
    sidecars = (state.observed.sidecars.get(member.name) for member in ready)
    errors = [each.errors_by_partition if each is not None else {} for each in sidecars]
    common = sorted(set(errors[0]).intersection(*errors)) if errors else []
    if not common:
        return ""
    named = f"partition {common[0]}" if len(common) == 1 else f"partitions {some_of(common)}"
    return f"every worker refuses {named}: {errors[0][common[0]] or 'see their logs'}"


def described(state: ClusterState, problem_of: Callable[[ClusterState, int], str]) -> str:
    """Return one message with the first pods that have a problem, and its text for the first."""
    found = {o: text for o in range(state.want) if (text := problem_of(state, o))}
    if not found:
        return ""
    first, *others = map(state.pod_name, found)
    text = f"{first}: {next(iter(found.values()))}"
    more = [*others[:LISTED_MAX], *(["..."] if len(others) > LISTED_MAX else [])]
    return f"{text} (also {', '.join(more)})" if more else text


def _sidecar(state: ClusterState, ordinal: int) -> SidecarSeen | None:
    return state.observed.sidecars.get(state.pod_name(ordinal))
