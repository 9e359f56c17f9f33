"""The limits of detours between members."""

from parti_shard import search_budget as budget
from parti_sidecar.peer_api import entrances, relay
from tools.limit_tables.rows import FEW_FILES, row, span

_TUNNELS = "parti_sidecar/peer_api/test_detours.py::test_"
_BUDGET = "parti_shard/test_search_budget.py::test_"

DETOURS = (
    row(
        "Connections through a relay; each [detour](../run/detours.md) keeps up to three open",
        f"{relay.TUNNELS_MAX}{FEW_FILES}",
        "The member tries another relay.",
        f"{_TUNNELS}a_tunnel_beyond_the_limit_is_refused_until_another_ends",
    ),
    row(
        "Connections of a detour",
        entrances.CONNECTIONS_MAX,
        "The connection is closed.",
        f"{_TUNNELS}a_detour_closes_connections_beyond_its_limit",
    ),
    row(
        "A member's searches for detours",
        f"{budget.SEARCHES_AT_ONCE} at once, then one every {span(budget.SEARCH_EVERY_MS)}. "
        "Those for members without a session count separately, with "
        f"{span(budget.SEARCH_FOR_DEAD_EVERY_MS)}.",
        f"They wait. Each success allows {budget.SEARCHES_PER_SUCCESS} more.",
        f"{_BUDGET}three_searches_begin_at_once_and_then_few",
        f"{_BUDGET}a_success_allows_more_searches_only_for_a_moment",
    ),
    row(
        "Failing searches through one relay",
        f"about {budget.SEARCHES_PER_RELAY} in {span(budget.TURN_MS)}",
        "They try other relays.",
        "parti_shard/test_detours_at_size.py::test_dead_members_cause_few_tunnels_at_each_member",
    ),
)
