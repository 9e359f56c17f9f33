"""Which changes of the gateway's routes give a request another key."""

import pytest

from parti_common.formats.gateway_routes import routes_from_objects
from parti_common.formats.route_changes import key_change

DOCS = {"path": "/docs/{key}"}
API = {"path": "/api", "header": "X-Tenant"}


@pytest.mark.parametrize(
    ("before", "after", "named"),
    [
        ([API], [{**API, "header": "x-tenant"}], ""),
        ([DOCS], [{**DOCS, "pattern": "[a-z]+$"}, API], ""),
        ([DOCS, API], [API], ""),
        ([API], [{"path": "/api/v2", "header": "X-Tenant"}, API], ""),
        ([API], [{"path": "/api", "query": "tenant"}], "/api changes from the header x-tenant"),
        ([API], [{"path": "/api/{key}"}], "to path segment 2"),
        ([DOCS], [{"path": "/docs/shared/{key}"}, DOCS], "/docs/shared/{key}"),
        ([{"path": "/", "local": True}], [API, {"path": "/", "local": True}], "from none"),
    ],
)
def test_only_routes_that_disagree_on_a_request_change_its_key(before, after, named):
    change = key_change(routes_from_objects(before), routes_from_objects(after))
    assert (named in change, bool(change)) == (True, bool(named)), change
