"""Random table commands, most of which are valid for the current table."""

from random import Random
from typing import Any

from parti_shard.ids import MemberId
from parti_shard.state_machine.commands import (
    Announce,
    Cause,
    CloseSession,
    Command,
    DescribeMember,
    ExpireSession,
    Grant,
    Intent,
    OpenSession,
    Pin,
    Release,
    Revoke,
    SetIntent,
    SetPolicy,
)
from parti_shard.state_machine.policy import MOVES_IN_FLIGHT_LIMIT, Policy, Strategy
from parti_shard.state_machine.table import Table

MEMBERS = [MemberId(number) for number in range(1, 5)]
_DAY_MS = 86_400_000


def random_command(rng: Random, table: Table) -> Command:
    """The next command for a table."""
    partition: Any = rng.randrange(table.partitions + 1)
    member = rng.choice(MEMBERS)
    epoch: Any = rng.choice((*table.epoch[partition : partition + 1], rng.randrange(4)))
    session: Any = rng.choice((*table.sessions, rng.randrange(table.next_session + 1)))
    holder = table.sessions.get(session, member)
    known = table.members.get(member)
    previous = known.last_session if known else session
    opening = OpenSession(
        member,
        rng.choice((previous, session)),
        rng.randrange(300),
        f"a-{member}",
        rng.choice(("x", "y" * 255)),
        capacity=rng.choice((1, 100)),
        version=rng.choice(("", "0.1.0")),
    )
    causes = [cause for cause in Cause if cause.since <= table.level]
    grant = Grant(partition, epoch, holder, session, rng.choice(causes))
    target: Any = rng.randrange(5)
    choices: list[Command] = [
        grant,
        grant,
        Revoke(partition, epoch, target, rng.choice(causes)),
        Release(partition, epoch, session),
        CloseSession(session),
        ExpireSession(session),
        opening,
        opening,
        SetIntent(member, rng.choice((*Intent, Intent.NONE, Intent.NONE))),
        Pin(partition, member),
        DescribeMember(member, rng.choice(("", "z")), rng.choice((0, 7))),
        SetPolicy(_policy(rng, table.level)),
    ]
    if table.level >= 3:
        choices.append(Announce(partition, epoch, target, rng.choice(causes)))
    return rng.choice(choices)


def _policy(rng: Random, level: int) -> Policy:
    """Return a random policy, often at or just beyond a limit."""
    return Policy(
        strategy=rng.choice([s for s in Strategy if s is not Strategy.ORDINAL or level >= 7]),
        moves_in_flight_max=rng.choice((1, MOVES_IN_FLIGHT_LIMIT, MOVES_IN_FLIGHT_LIMIT + 1)),
        partition_cooldown_ms=rng.choice((0, _DAY_MS)),
        voters_max=rng.choice((1, 3, 7)),
        voter_replace_after_ms=rng.choice((1_000, _DAY_MS)),
        move_deadline_ms=rng.choice((100, 5_000, _DAY_MS, _DAY_MS + 1)),
        load_aware=rng.random() < 0.2,
    )
