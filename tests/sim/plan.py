"""Derive a run's plan from its seed: the cluster's shape, its limits, and the disruptions.

A disruption is a fault or an administrative operation. Each seed draws a subset of them (swarm
testing): a few at a time reach deeper states than all at once.
"""

from random import Random
from typing import Final

import msgspec
from msgspec.structs import replace

from parti_raft.replica.values import ReplicaLimits
from parti_shard.levels import FIRST_LEVEL, NEWEST_LEVEL
from parti_shard.limits import RouterLimits
from parti_shard.state_machine.policy import STRATEGIES, Policy, Strategy
from tests.sim.clocks import RATE_ERROR_PPM
from tests.sim.timeline import MS, S

FAULTS: Final = (
    "kill",
    "power cut",
    "pause",
    "long pause",
    "split",
    "one-way cut",
    "isolate leader",
    "slow path",
    "reset streams",
    "lossy frames",
    "slow disk",
    "failed sync",
    "failed write",
    "bit rot",
    "lost disk",
    "worker crash",
    "worker replaced",
    "worker pause",
    "slow worker",
    "hanging messages",
    "release withheld",
    "client crash",
    "clock drift",
    "new address",
)
OPERATIONS: Final = (
    "pin",
    "intent",
    "policy",
    "transfer",
    "join",
    "remove",
    "describe",
    "graceful restart",
    "prepared restart",
    "full restart",
)
# Faults that a majority can serve through. Only seeds from OUTAGE_SEEDS_FROM on draw them.
OUTAGES: Final = ("slow syncs", "flap", "pause leader", "isolate member")
FREEZES: Final = tuple(
    f"freeze in {operation}" for operation in ("move", "handover", "replacement", "restart")
)
# Those for workers that may also die. Their sidecars drop them without help.
DEATHS: Final = (*FREEZES[1:], "freeze in arrival", "freeze in drain")
FATAL_STEPS: Final = ("load", "message", "background", "prepare")
DISTURBING: Final = (
    *FAULTS,
    *OUTAGES,
    *FREEZES,
    *DEATHS,
    "lapse",
    "stall leader",
    "full restart",
    "full stop",
)
BRIEF_SUSPICION: Final = {"suspect_ms": 500, "suspect_wait_ms": 1_500}  # so that runs heal sooner
AVAILABLE_SHARE: Final = 0.1  # of the seeds run in mode available, which gives up G1 for a time
UPGRADED_SHARE: Final = 0.25  # of the seeds mix old and new programs
QUIET_SHARE: Final = 0.08  # of the seeds: operations only, and then nothing may fail
MOVE_SEEDS_FROM: Final = 5_000_000  # from here on: the newest level, slow handlers, many moves
WARM_SEEDS_FROM: Final = 50_000_000  # from here on workers pass memory on and prepare
SPLIT_SEEDS_FROM: Final = 10_000_000  # from here on each cluster multiplies its partitions twice
OUTAGE_SEEDS_FROM: Final = 100_000_000  # from here on availability is judged during the faults
KEY_SEEDS_FROM: Final = 200_000_000  # from here on every second hundred has workers with key order
# In these, workers die or one partition kills them, as in every 32nd hundred from 800,000,000 on.
FATAL_SEEDS: Final = range(270_000_000, 280_000_000)
# These have workers with shared methods too, and so has every fourth hundred of the later seeds.
SHARED_SEEDS: Final = range(300_000_000, 400_000_000)
# In these, leases lapse beside slow calls, and so they do in every eighth hundred of later seeds.
LAPSE_SEEDS: Final = range(400_000_000, 500_000_000)
# These vary the lease and the worker's grace, and so does every sixteenth hundred of later seeds.
FAILOVER_SEEDS: Final = range(500_000_000, 600_000_000)
# These also move the partitions of dropped workers, and so does every 32nd hundred of later seeds.
DROP_SEEDS: Final = range(600_000_000, 700_000_000)
# In these, a worker freezes at any step of a change, as in every sixteenth hundred of later seeds.
FREEZE_SEEDS: Final = range(700_000_000, 800_000_000)
# Most runs are short, because many short runs find more than a few long ones.
DISRUPTION_FOR_US: Final = (1 * S, 2 * S, 2 * S, 3 * S, 3 * S, 5 * S, 8 * S, 15 * S)
PACES_US: Final = ((50 * MS, 500 * MS), (200 * MS, 2 * S), (1 * S, 4 * S))  # between disruptions


class Plan(msgspec.Struct, frozen=True):
    """The parameters of one run."""

    seed: int
    members: int
    voters: int
    machines_max: int
    partitions: int
    lease_ttl_ms: int
    router: RouterLimits
    replica: ReplicaLimits
    policy: Policy
    disruptions: tuple[str, ...]
    disruption_every_us: tuple[int, int]
    disruption_for_us: int
    send_every_us: tuple[int, int]
    timeouts_ms: tuple[int, ...]
    clock_error_ppm: int = RATE_ERROR_PPM
    workers_check_lease: bool = False
    available_for_ms: int = 0  # 0: mode strict
    store_users: int = 0  # this many of the first machines run a store client
    store_every_us: tuple[int, int] = (20 * MS, 300 * MS)
    # If set, each start picks an old or new version, and the level rises after this time.
    level_after_ms: int | None = None
    splits: tuple[int, ...] = ()  # the numbers that the partitions grow to
    warm: bool = False  # workers pass memory on and prepare
    initial_level: int = FIRST_LEVEL
    # If set, handlers take up to this long, and partitions are moved all the time.
    slow_handlers_us: int = 0
    judges_availability: bool = False
    ends_with_single_fault: bool = False  # G9 is checked after the history
    key_order: bool = False  # most workers announce key order, and each partition has several keys
    shared_methods: bool = False  # messages are turns and reads, from two clients on each machine
    lapses: bool = False  # some calls take longer than a lease
    older_share: float = 0.0  # of the sidecars behave like 0.10 when a lease lapses
    refusing_share: float = 0.0  # of the workers answer LEASE_EXPIRED
    checks_failover: bool = False  # see `failover_checks.py`
    mortal: bool = False  # see `fatal.py`
    fatal_step: str = ""  # one of FATAL_STEPS, in which one partition kills its worker
    prepares: bool = False  # mortal workers prepare

    @property
    def slots(self) -> int:
        """The final number of partitions. Keys of one slot stay together through every split."""
        return max((self.partitions, *self.splits))

    @property
    def quiet(self) -> bool:
        """Whether the plan has only graceful operations, which must fail no request (G7)."""
        return not self.mortal and not set(self.disruptions) & set(DISTURBING)


def make_plan(seed: int) -> Plan:
    if seed in FATAL_SEEDS or (seed >= FREEZE_SEEDS.stop and seed // 100 % 32 == 9):
        return _fatal_plan(seed)
    if seed in FREEZE_SEEDS or (seed >= FREEZE_SEEDS.stop and seed // 100 % 16 == 13):
        return _freeze_plan(seed)
    if seed in DROP_SEEDS or (seed >= DROP_SEEDS.stop and seed // 100 % 32 == 23):
        return _drop_plan(seed)
    if seed in FAILOVER_SEEDS or (seed >= FAILOVER_SEEDS.stop and seed // 100 % 16 == 7):
        return _failover_plan(seed)
    if seed in LAPSE_SEEDS or (seed >= LAPSE_SEEDS.stop and seed // 100 % 8 == 3):
        return _lapse_plan(seed)
    if seed in SHARED_SEEDS or (seed >= SHARED_SEEDS.stop and seed // 100 % 4 == 0):
        return _shared_plan(seed)
    if seed >= KEY_SEEDS_FROM and seed // 100 % 2 == 0:
        return _key_plan(seed)
    if seed >= OUTAGE_SEEDS_FROM:
        return _outage_plan(seed)
    return _warm_plan(seed) if seed >= WARM_SEEDS_FROM else _cold_plan(seed)


def usual_plan(seed: int, members: int, voters: int) -> Plan:
    """Return a plan with the product's default settings, a light load and no disruptions."""
    return Plan(
        seed=seed,
        members=members,
        voters=voters,
        machines_max=members,
        partitions=6,
        lease_ttl_ms=2_000,
        router=RouterLimits(),
        replica=ReplicaLimits(),
        policy=Policy(voters_max=voters),
        disruptions=(),
        disruption_every_us=(200 * MS, 3 * S),
        disruption_for_us=0,
        send_every_us=(200 * MS, 2 * S),
        timeouts_ms=(5_000,),
        initial_level=NEWEST_LEVEL,
    )


def _key_plan(seed: int) -> Plan:
    """Return a plan whose windows fill, so that keys pass each other; every third one splits."""
    rng = Random(f"keys {seed}")
    plan = _cold_plan(seed) if seed % 3 == 0 else replace(_drawn_plan(seed), partitions=4)
    return replace(
        plan,
        key_order=True,
        router=replace(plan.router, partition_window=rng.choice((1, 2, 6)), handover_ms=2_000),
        disruption_for_us=min(plan.disruption_for_us, 3 * S),
        slow_handlers_us=rng.choice((20 * MS, 40 * MS)) if plan.quiet else 100 * MS,
        send_every_us=(30 * MS, 200 * MS),
        store_users=0,
    )


def _lapse_plan(seed: int) -> Plan:
    """Return a plan in which owners pause for nearly a lease; every fifth one splits."""
    rng = Random(f"lapses {seed}")
    plan = _cold_plan(seed) if seed % 5 == 0 else replace(_drawn_plan(seed), partitions=4)
    others = rng.sample(("pin", "slow path", "reset streams", "worker replaced", "kill"), seed % 3)
    return replace(
        plan,
        lapses=True,
        older_share=rng.choice((0, 0.4)),
        refusing_share=rng.choice((0, 0.7)),
        key_order=rng.random() < 0.8,
        workers_check_lease=True,
        clock_error_ppm=1_000,  # so that the session outlasts the lease
        available_for_ms=0,
        router=RouterLimits(
            frame_items_max=rng.choice((4, 1_024)),
            partition_window=rng.choice((6, 256, 256)),
            refusal_retry_ms=rng.choice((20, 20, 100)),
            **BRIEF_SUSPICION,
        ),
        disruptions=(*["lapse"] * 3, "common lapse", *others),
        disruption_every_us=(plan.lease_ttl_ms * MS // 2, plan.lease_ttl_ms * MS),
        disruption_for_us=5 * plan.lease_ttl_ms * MS,
        send_every_us=(20 * MS, 200 * MS),
        timeouts_ms=rng.choice(((5_000,), (300, 5_000))),
        store_users=0,
    )


def _failover_plan(seed: int) -> Plan:
    """Return a plan with a short lease or grace, in which workers fail and the leader pauses.

    A single voter still leads after its pause. Short leases get the manual's quick election.
    """
    rng = Random(f"failover {seed}")
    lease_ttl_ms = rng.choice((700, 700, rng.randint(700, 2_000), 2_000, 3_000))
    grace_ms = rng.choice((1, 1, rng.randint(1, lease_ttl_ms), 2_000))
    is_quick = lease_ttl_ms < 2_000 or rng.random() < 0.5
    return replace(
        usual_plan(seed, *rng.choice(((3, 1), (3, 3), (3, 3), (4, 3)))),
        checks_failover=True,
        workers_check_lease=True,
        lease_ttl_ms=lease_ttl_ms,
        router=RouterLimits(worker_grace_ms=grace_ms, **BRIEF_SUSPICION),
        replica=ReplicaLimits(election_ticks=4, heartbeat_ticks=1) if is_quick else ReplicaLimits(),
        disruptions=("silent worker", "silent worker", "worker crash", "stall leader"),
        disruption_every_us=(500 * MS, 2 * S),
        disruption_for_us=8 * S,
        send_every_us=(50 * MS, 300 * MS),
    )


def _drop_plan(seed: int) -> Plan:
    """Return a plan in which moves, drains and stops follow the drop of a frozen worker."""
    rng, plan = Random(f"drops {seed}"), _failover_plan(seed)
    return replace(
        plan,
        policy=replace(plan.policy, move_patience_ms=rng.choice((0, 150, 5_000))),
        disruptions=("move after drop", "drain after drop", "stop after drop", "worker crash"),
        disruption_every_us=(300 * MS, 1 * S),
        disruption_for_us=5 * S,
    )


def _freeze_plan(seed: int) -> Plan:
    """Return a plan in which workers freeze, and a move's deadline may be below a lease."""
    rng, plan = Random(f"freezes {seed}"), _failover_plan(seed)
    patience_ms, deadline_ms = rng.choice((0, 150)), rng.choice((1_000, 15_000))
    return replace(
        plan,
        policy=replace(plan.policy, move_patience_ms=patience_ms, move_deadline_ms=deadline_ms),
        router=replace(plan.router, handover_ms=rng.choice((150, 400))),
        disruptions=tuple(rng.sample(FREEZES, rng.choice((1, 2, 4)))),
        disruption_every_us=(200 * MS, 1 * S),
        disruption_for_us=5 * S,
    )


def mortal_plan(seed: int, fatal_step: str = "", voters: int = 1) -> Plan:
    """Return a plan without disruptions whose workers are restarted; see `fatal.py`."""
    return replace(
        usual_plan(seed, 3, voters),
        mortal=True,
        fatal_step=fatal_step,
        prepares=fatal_step == "prepare",
        checks_failover=True,
        workers_check_lease=True,
        partitions=9,
        lease_ttl_ms=1_000,
        router=RouterLimits(suspect_ms=1_000, suspect_wait_ms=3_000, handover_ms=400),
        replica=ReplicaLimits(heartbeat_ticks=5),
        policy=Policy(
            voters_max=voters,
            partition_cooldown_ms=1_000,
            move_patience_ms=500,
            coalesce_quiet_ms=100,
        ),
        send_every_us=(200 * MS, 1_200 * MS),
    )


def _fatal_plan(seed: int) -> Plan:
    """Return a plan with a fatal partition, with workers that fail at any step, or with both."""
    rng = Random(f"fatal {seed}")
    step = rng.choice(FATAL_STEPS) if seed % 4 != 3 else ""
    plan = mortal_plan(seed, step, voters=rng.choice((1, 1, 1, 1, 3)))  # one voter is cheaper
    plan = replace(plan, partitions=6)
    if seed % 2 == 0:
        return replace(plan, lease_ttl_ms=2_000, disruption_for_us=2_800 * MS)
    return replace(
        plan,
        prepares=plan.prepares or rng.random() < 0.5,
        disruptions=(*rng.sample(DEATHS, rng.choice((1, 2, 5))), "transfer"),
        disruption_every_us=(100 * MS, 400 * MS),
        disruption_for_us=2 * S,
    )


def _shared_plan(seed: int) -> Plan:
    """Return a plan in which reads and turns of one key meet in backlogs."""
    plan = _key_plan(seed)
    return replace(
        plan,
        shared_methods=True,
        slow_handlers_us=plan.slow_handlers_us // 2,
        send_every_us=(100 * MS, 600 * MS),
        disruption_for_us=min(plan.disruption_for_us, 2 * S),
    )


def _outage_plan(seed: int) -> Plan:
    """Return a plan with graceful stops. Three of four add faults, and one mixes levels too."""
    rng = Random(f"outages {seed}")
    shapes = ((4, 1), (4, 3), (5, 3), (5, 3), (6, 3), (6, 5), (7, 7))
    plan = replace(
        usual_plan(seed, *rng.choice(shapes if seed % 4 == 0 else ((3, 3), *shapes[:4], (5, 5)))),
        initial_level=rng.choice((NEWEST_LEVEL - 1, NEWEST_LEVEL, NEWEST_LEVEL)),
        disruptions=("graceful stops",),
        disruption_for_us=12 * S,
        judges_availability=True,
    )
    if seed % 4 == 0:
        return plan
    faults = (*rng.sample(OUTAGES, 2), rng.choice((*OUTAGES, "kill", "power cut", "full stop")))
    plan = replace(
        plan,
        disruptions=(*plan.disruptions, *faults),
        disruption_for_us=15 * S,
        replica=_replica_limits(rng),
        store_users=rng.choice((0, 0, 2)),
        store_every_us=(200 * MS, 1 * S),
    )
    return replace(plan, initial_level=FIRST_LEVEL, level_after_ms=300) if seed % 4 == 1 else plan


def _warm_plan(seed: int) -> Plan:
    """Return a plan with frequent moves and a few faults; every fourth one also splits."""
    rng = Random(f"warm {seed}")
    plan = _drawn_plan(seed) if seed % 4 else _cold_plan(seed)
    return replace(
        plan,
        warm=True,
        initial_level=NEWEST_LEVEL,
        policy=replace(plan.policy, move_patience_ms=rng.choice((0, 150, 400))),
        disruptions=("pin", "intent", "worker crash", "reset streams", *rng.sample(FAULTS, 2)),
        disruption_every_us=(20 * MS, 200 * MS),
        disruption_for_us=3 * S,
        router=replace(plan.router, handover_ms=2_000),
        store_users=0,
        level_after_ms=None,
    )


def _cold_plan(seed: int) -> Plan:
    plan = _drawn_plan(seed)
    if seed < MOVE_SEEDS_FROM:
        return plan
    if seed < SPLIT_SEEDS_FROM:
        return _with_announced_moves(plan)
    first, *splits = Random(f"splits {seed}").choice(
        ((1, 2, 6), (2, 6, 12), (3, 6, 12), (4, 8, 16))
    )
    return replace(
        plan, partitions=first, splits=tuple(splits), disruption_for_us=3 * S, level_after_ms=None
    )


def _with_announced_moves(plan: Plan) -> Plan:
    rng = Random(f"moves {plan.seed}")
    return replace(
        plan,
        partitions=4,
        policy=replace(plan.policy, move_patience_ms=rng.choice((50, 150, 400))),
        disruption_for_us=2 * S,
        level_after_ms=None,
        initial_level=NEWEST_LEVEL,
        # Where nothing may fail, a worker's backlog must fit into the shortest handover.
        slow_handlers_us=80 * MS if plan.quiet else rng.choice((100 * MS, 200 * MS, 400 * MS)),
        send_every_us=(30 * MS, 200 * MS),
        store_users=0,
    )


def _drawn_plan(seed: int) -> Plan:
    rng = Random(f"plan {seed}")
    members = rng.choice((3, 3, 3, 4, 5))
    disruptions = _disruptions(rng)
    quiet = not set(disruptions) & set(DISTURBING)
    disruption_for_us = rng.choice(DISRUPTION_FOR_US)
    return Plan(
        seed=seed,
        members=members,
        voters=5 if members == 5 and rng.random() < 0.5 else 3,
        machines_max=7,
        partitions=rng.choice((4, 8, 16)),
        lease_ttl_ms=rng.choice((2_000, 1_000, 600)),
        router=RouterLimits() if quiet else _router_limits(rng),
        replica=_replica_limits(rng),
        policy=draw_policy(rng),
        disruptions=disruptions,
        disruption_every_us=rng.choice(
            [pace for pace in PACES_US if pace[1] <= disruption_for_us // 2]
        ),
        disruption_for_us=disruption_for_us,
        send_every_us=rng.choice(((10 * MS, 150 * MS), (50 * MS, 500 * MS))),
        timeouts_ms=rng.choice(((5_000,), (300, 2_000), (30, 300, 5_000, 20_000))),
        workers_check_lease=rng.random() < 0.5,
        available_for_ms=1_500 if rng.random() < AVAILABLE_SHARE else 0,
        store_users=rng.choice((0, 0, 0, 2, 3)),
        level_after_ms=None if quiet else _level_after_ms(seed),
    )


def _level_after_ms(seed: int) -> int | None:
    """Draw the level delay from a separate generator, so that other draws do not change."""
    rng = Random(f"programs {seed}")
    return rng.choice((0, 100, 300)) if rng.random() < UPGRADED_SHARE else None


def _disruptions(rng: Random) -> tuple[str, ...]:
    operations = rng.sample(OPERATIONS, rng.randint(0, len(OPERATIONS)))
    if rng.random() < QUIET_SHARE:
        return tuple(name for name in operations if name != "full restart")
    faults = rng.sample(FAULTS, rng.choice((1, 2, 4, 8, len(FAULTS))))
    return (*faults, *operations[: rng.choice((0, 2, len(OPERATIONS)))])


def draw_policy(rng: Random) -> Policy:
    at_any_level = (one for one in STRATEGIES if one is not Strategy.ORDINAL)
    strategy = rng.choice((Strategy.BALANCED, Strategy.BALANCED, *at_any_level))
    return Policy(
        strategy=strategy,
        rebalance=rng.random() < 0.9,
        moves_in_flight_max=rng.choice((1, 4, 16)),
        partition_cooldown_ms=rng.choice((0, 500, 5_000)),
        coalesce_quiet_ms=rng.choice((0, 200)),
        coalesce_max_ms=rng.choice((200, 2_000)),
        voters_max=rng.choice((3, 5)),
        voter_replace_after_ms=rng.choice((2_000, 30_000)),
        move_deadline_ms=rng.choice((1_500, 5_000)),
        load_aware=strategy is Strategy.BALANCED and rng.random() < 0.3,
    )


def _router_limits(rng: Random) -> RouterLimits:
    return RouterLimits(
        frame_items_max=rng.choice((4, 1_024)),
        frame_bytes_target=rng.choice((64, 64 << 10)),
        default_timeout_ms=5_000,
        parked_messages_per_partition=rng.choice((20, 4_096)),
        parked_age_ms_max=rng.choice((1_500, 30_000)),
        client_in_flight_max=rng.choice((50, 4_096)),
        partition_window=rng.choice((1, 6, 256)),
        intake_messages_per_partition=rng.choice((8, 4_096)),
        refusal_retry_ms=rng.choice((20, 100)),
        worker_grace_ms=rng.choice((200, 1_000, 3_000)),
        handover_ms=rng.choice((500, 2_000)),
        **BRIEF_SUSPICION,
    )


def _replica_limits(rng: Random) -> ReplicaLimits:
    return ReplicaLimits(
        entries_in_flight_max=rng.choice((1, 4)),
        messages_in_flight_max=rng.choice((2, 256)),
        message_bytes_max=rng.choice((200, 1 << 20)),
        snapshot_every_entries=rng.choice((8, 40, 10_000)),
        keep_entries=rng.choice((0, 5, 2_000)),
    )
