"""All mutants. The `FAST` ones run in every test run."""

from typing import Final

from tests.mutants.detours import DETOURS
from tests.mutants.disks import DISKS
from tests.mutants.entities import ENTITIES
from tests.mutants.feeds import FEEDS
from tests.mutants.handlers import HANDLERS
from tests.mutants.health import HEALTH
from tests.mutants.leases import LEASES
from tests.mutants.levels import LEVELS
from tests.mutants.maps import MAPS
from tests.mutants.memory import MEMORY
from tests.mutants.messages import MESSAGES
from tests.mutants.moves import MOVES
from tests.mutants.nested_calls import NESTED_CALLS
from tests.mutants.operating import OPERATING
from tests.mutants.outages import OUTAGES
from tests.mutants.ownership import OWNERSHIP
from tests.mutants.raft_elections import RAFT_ELECTIONS
from tests.mutants.raft_groups import RAFT_GROUPS
from tests.mutants.raft_log import RAFT_LOG
from tests.mutants.reads import READS
from tests.mutants.receipts import RECEIPTS
from tests.mutants.releases import RELEASES
from tests.mutants.slow_writes import SLOW_WRITES
from tests.mutants.splits import SPLITS
from tests.mutants.spreading import SPREADING
from tests.mutants.stores import STORES
from tests.mutants.suspects import SUSPECTS

MUTANTS: Final = (
    *RAFT_ELECTIONS,
    *RAFT_LOG,
    *RAFT_GROUPS,
    *DISKS,
    *LEASES,
    *HANDLERS,
    *HEALTH,
    *SUSPECTS,
    *OWNERSHIP,
    *LEVELS,
    *MESSAGES,
    *READS,
    *NESTED_CALLS,
    *MOVES,
    *OUTAGES,
    *DETOURS,
    *SPLITS,
    *MEMORY,
    *STORES,
    *ENTITIES,
    *RECEIPTS,
    *MAPS,
    *FEEDS,
    *OPERATING,
    *SLOW_WRITES,
    *RELEASES,
    *SPREADING,
)
FAST: Final = tuple(mutant for mutant in MUTANTS if mutant.fast)
