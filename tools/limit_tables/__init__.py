"""The limits that a user's program can reach, as the tables of the manual.

Every figure comes from the constant that the code checks. Each row names the tests that reach its
limit, as `FILE::TEST` or `FILE::TEST[CASE]` below `tests/`. `tests/manual/test_limits_page.py`
checks that they exist.
"""

from tools.limit_tables.detours import DETOURS
from tools.limit_tables.entities import ENTITIES, HOST
from tools.limit_tables.feeds import FEEDS
from tools.limit_tables.gateway import GATEWAY
from tools.limit_tables.messages import MESSAGES, WORKERS
from tools.limit_tables.protocols import HTTP, LARGE_CALLS, PROTOCOL
from tools.limit_tables.resources import RESOURCES
from tools.limit_tables.rows import Limit
from tools.limit_tables.store import ITEMS, STORE

__all__ = ["TABLES", "Limit"]

TABLES = {
    "resource-limits": RESOURCES,
    "detour-limits": DETOURS,
    "message-limits": MESSAGES,
    "worker-limits": WORKERS,
    "protocol-limits": PROTOCOL,
    "large-call-limits": LARGE_CALLS,
    "store-limits": STORE,
    "item-limits": ITEMS,
    "http-limits": HTTP,
    "gateway-limits": GATEWAY,
    "entity-limits": ENTITIES,
    "host-limits": HOST,
    "feed-limits": FEEDS,
}
