"""Parsing of URL query options."""

import pytest

from parti_server.http.queries import flag, parse_query


@pytest.mark.parametrize(("on", "off"), [("True", "false"), ("YES", "no"), ("on", "off"), (1, 0)])
def test_a_query_flag_accepts_the_same_booleans_as_settings(on: object, off: object) -> None:
    query = parse_query(f"idempotent={on}&stale={off}")
    assert flag(query, "idempotent")
    assert not flag(query, "stale")
