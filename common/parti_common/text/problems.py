"""Format the problems that members report, for the live page and the commands."""

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Final

from parti_common.text.listing import first_of
from parti_proto import admin_pb2

NAMES_SHOWN_MAX: Final = 8
CPU_SHORTAGE: Final = (
    "the sidecar lacks CPU: raise its limit or request (spec.sidecar.resources of a PartiCluster)"
)


class ProblemKind(StrEnum):
    """The values of `Problem.kind`. Newer members may report others."""

    NO_ANSWER = "no answer"
    DISK = "disk stalled"
    CPU = "lacks CPU"
    NO_LEADER = "no leader"
    NO_LEASE = "no lease"
    NO_OWNER = "no owner"
    CONFINED = "partition confined"
    NO_WORKER = "no worker"
    DRAINED = "drained"
    UNHEALTHY = "unhealthy"
    DATABASE = "database fails"
    CALLS = "calls fail"
    LINK = "link fails"
    FEED = "feed stalled"
    REMINDERS = "reminders fail"
    STUCK = "handler stuck"


Reporter = admin_pb2.Member | admin_pb2.MemberTraffic


def has_problem(member: Reporter, kind: ProblemKind) -> bool:
    """Return whether the member reports a problem of this kind."""
    return any(each.kind == kind for each in member.health.problems)


def handler_errors(member: Reporter) -> float | None:
    """Return the errors per second of the member's application; None if they are unknown."""
    health = member.health
    return health.handler_errors_per_s if health.HasField("handler_errors_per_s") else None


def is_healthy(member: Reporter) -> bool:
    """Return whether the member has checked for every kind of problem, and found none."""
    return handler_errors(member) is not None and not member.health.problems


def unanswered(asker: str) -> admin_pb2.Health:
    """Return the health of a member that did not answer the member named `asker`."""
    text = f"no answer to {asker}: down, overloaded or cut off"
    return admin_pb2.Health(problems=[admin_pb2.Problem(kind=ProblemKind.NO_ANSWER, text=text)])


def link_text(peer: str, failure: str) -> str:
    """Return the text of a failing link."""
    return f"the link to {peer} {failure}"


def confined_text(partition: int, cause: str, move_command: str = "parti move") -> str:
    """Return the text of a partition that stays at the member whose workers it kills."""
    return (
        f"partition {partition} is confined, because {cause}. It is tried again at each restart of"
        f" that worker, after a release, or after `{move_command} {partition} MEMBER`"
    )


def problem_lines(members: Iterable[Reporter]) -> list[str]:
    """Return a line for each distinct problem that names its members, gravest kinds first."""
    names: dict[tuple[int, str], list[str]] = {}
    ranks = {kind.value: rank for rank, kind in enumerate(ProblemKind)}
    for member in members:
        for problem in member.health.problems:
            rank = ranks.get(problem.kind, len(ranks))
            names.setdefault((rank, problem.text), []).append(member.name)
    return [f"{_listed(of)}: {text}" for (_, text), of in sorted(names.items())]


def unreported_lines(members: Sequence[Reporter]) -> list[str]:
    """Return a line that names the members whose problems are unknown, if there are any."""
    unasked = [member.name for member in members if not member.HasField("health")]
    return [f"{_listed(unasked)}: problems unknown (not asked)"] if unasked else []


def _listed(names: list[str]) -> str:
    # Sort by length first, so that "m2" comes before "m10".
    ordered = sorted(names, key=lambda name: (len(name), name))
    return first_of(ordered, NAMES_SHOWN_MAX)
