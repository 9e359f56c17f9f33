"""Validates admin requests and converts them to domain values; bad arguments raise PartiError."""

import re
import secrets
from contextlib import suppress

from parti_common.net.addresses import is_ip, split_address
from parti_common.settings.kinds import CAPACITY, LABEL, BadValueError, Kind
from parti_proto import admin_pb2
from parti_shard.errors import Reason, refuse
from parti_shard.ids import MemberId
from parti_shard.levels import ANNOUNCED_MOVES_LEVEL, NEWEST_LEVEL
from parti_shard.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, PARTITIONS_MAX
from parti_shard.state_machine.commands import Intent
from parti_shard.state_machine.policy import LOAD_MEASURES, STRATEGIES, LoadBy, Policy, Strategy
from parti_shard.state_machine.table import Table

_CLUSTER_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")


def known_member(member: int, table: Table) -> MemberId:
    """Return the id if it belongs to a member of this cluster. Raises PartiError."""
    if MemberId(member) not in table.members:
        refuse(Reason.UNKNOWN_MEMBER, f"no member {member:#x} in this cluster")
    return MemberId(member)


def intent_from(value: int) -> Intent:
    """Convert an enum value to an Intent. Raises PartiError."""
    if value not in list(Intent):
        refuse(Reason.INVALID_ARGUMENT, f"intent {value} is not known")
    return Intent(value)


def facts_from(given: admin_pb2.SetMemberRequest) -> tuple[str, int]:
    """Validate all facts like settings, and return zone and capacity; "" and 0 mean not set."""
    facts: tuple[tuple[str, Kind, object], ...] = (
        ("zone", LABEL, given.zone),
        ("node", LABEL, given.node),
        ("capacity", CAPACITY, given.capacity or CAPACITY.minimum),
    )
    for name, kind, value in facts:
        try:
            kind.parse(value)
        except BadValueError as error:
            refuse(Reason.INVALID_ARGUMENT, f"{name} {error}")
    return given.zone, given.capacity


def cluster_id_from(given: str) -> str:
    """Return the validated cluster id, or a random one if none was given."""
    if not given:
        return secrets.token_hex(8)
    if not _CLUSTER_ID.fullmatch(given):
        text = "cluster_id must be 1 to 63 letters, digits, dots, dashes or underscores"
        refuse(Reason.INVALID_ARGUMENT, text)
    return given


def ip_address_from(given: str) -> str:
    """Return the address if it is an IP address with a port. Raises PartiError."""
    host = ""
    with suppress(ValueError):
        host, _ = split_address(given)
    if not is_ip(host):
        refuse(Reason.INVALID_ARGUMENT, f"address must be IP:port, not {given!r:.100}")
    return given


def partitions_from(given: int) -> int:
    """Return the partition count if it is within the limits. Raises PartiError."""
    if not 1 <= given <= PARTITIONS_MAX:
        refuse(Reason.INVALID_ARGUMENT, f"partitions is {given}, must be 1..{PARTITIONS_MAX}")
    return given


def lease_ttl_from(given: int) -> int:
    """Return the validated lease TTL for a new cluster; 0 leaves it to the member's setting."""
    if given and not LEASE_TTL_MS_MIN <= given <= LEASE_TTL_MS_MAX:
        text = f"lease_ttl_ms is {given}, must be {LEASE_TTL_MS_MIN}..{LEASE_TTL_MS_MAX}"
        refuse(Reason.INVALID_ARGUMENT, text)
    return given


def policy_from(given: admin_pb2.Policy, current: Policy | None = None) -> Policy:
    """Convert and validate a policy. The error lists all contradictions at once.

    Older callers omit the optional fields, which then keep their `current` values.
    """
    kept = current or Policy()
    load_by = given.load_by if given.HasField("load_by") else kept.load_by
    has_patience = given.HasField("move_patience_ms")
    if load_by not in list(LOAD_MEASURES):
        names = ", ".join(LOAD_MEASURES)
        refuse(Reason.INVALID_ARGUMENT, f"load_by {load_by!r} is not one of {names}")
    if given.strategy not in list(STRATEGIES):
        names = ", ".join(STRATEGIES)
        refuse(Reason.INVALID_ARGUMENT, f"strategy {given.strategy!r} is not one of {names}")
    policy = Policy(
        strategy=Strategy(given.strategy),
        rebalance=given.rebalance,
        moves_in_flight_max=given.moves_in_flight_max,
        partition_cooldown_ms=given.partition_cooldown_ms,
        coalesce_quiet_ms=given.coalesce_quiet_ms,
        coalesce_max_ms=given.coalesce_max_ms,
        voters_max=given.voters_max,
        voter_replace_after_ms=given.voter_replace_after_ms,
        move_deadline_ms=given.move_deadline_ms,
        load_aware=given.load_aware,
        move_patience_ms=given.move_patience_ms if has_patience else kept.move_patience_ms,
        load_by=LoadBy(load_by),
    )
    contradictions = policy.validate()
    if contradictions:
        refuse(Reason.INVALID_ARGUMENT, "; ".join(contradictions))
    return policy


def policy_message(policy: Policy, level: int = NEWEST_LEVEL) -> admin_pb2.Policy:
    """Convert a policy to its protobuf message, without the fields that the level lacks."""
    message = admin_pb2.Policy(
        strategy=policy.strategy.value,
        rebalance=policy.rebalance,
        moves_in_flight_max=policy.moves_in_flight_max,
        partition_cooldown_ms=policy.partition_cooldown_ms,
        coalesce_quiet_ms=policy.coalesce_quiet_ms,
        coalesce_max_ms=policy.coalesce_max_ms,
        voters_max=policy.voters_max,
        voter_replace_after_ms=policy.voter_replace_after_ms,
        move_deadline_ms=policy.move_deadline_ms,
        load_aware=policy.load_aware,
    )
    if level >= ANNOUNCED_MOVES_LEVEL:
        message.move_patience_ms, message.load_by = policy.move_patience_ms, policy.load_by.value
    return message
