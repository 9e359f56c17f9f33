"""Each limit of the manual has a test, and agrees with related limits and with the other SDKs."""

import math
import re

import pytest

from parti import _limits as sdk
from parti.entities import _limits as entities
from parti_common.formats import chains, items
from parti_common.formats.nesting import NESTING_LEVELS_MAX
from parti_common.net import grpc_transport
from parti_gateway import limits as gateway
from parti_host import limits as host
from parti_kv import limits as kv
from parti_server.http import events, request_reader, server
from parti_shard import limits as shard
from parti_shard.messages.context import LIMITS
from parti_shard.owner.attached_worker import CREDITS_DIVISOR
from parti_shard.protocol.kv_frames import COMMAND_BYTES_MAX
from parti_sidecar.app_api import worker_service
from parti_sidecar.config.settings import PAYLOAD_BYTES_LIMIT
from parti_sidecar.http_api import batches, sending, store
from parti_sidecar.http_api.entities import requests
from parti_sidecar.http_api.kv import locks
from parti_sidecar.kv_api import watches
from tests.support.layout import ROOT
from tools.limit_tables import TABLES

ROUTER = shard.RouterLimits()
ROWS = [row for rows in TABLES.values() for row in rows]


def exists(test: str) -> bool:
    path, name, case = re.fullmatch(r"(.+)::(\w+)(?:\[(.+)\])?", test).groups()
    source = (ROOT / "tests" / path).read_text()
    return f"def {name}(" in source and (case is None or f'    "{case}": ' in source)


def test_each_limit_names_tests_that_exist() -> None:
    assert [row.what for row in ROWS if not row.tests] == []
    assert [test for row in ROWS for test in row.tests if not exists(test)] == []


def test_the_page_has_each_name_that_the_routers_errors_and_metrics_use() -> None:
    page = (ROOT / "docs/reference/limits.md").read_text()
    assert [name for name in LIMITS if f"`{name}`" not in page] == []


EQUAL = {
    "keys": (sdk.KEY_BYTES_MAX, ROUTER.key_bytes_max, kv.KEY_BYTES_MAX, gateway.KEY_BYTES_MAX),
    "headers": (sdk.HEADERS_BYTES_MAX, ROUTER.headers_bytes_max),
    "timeouts": (sdk.TIMEOUT_MS_MAX, ROUTER.timeout_ms_max),
    "default timeouts": (requests.TIMEOUT_MS, ROUTER.default_timeout_ms),
    "stream windows": (sdk.STREAM_WINDOW_BYTES, shard.STREAM_WINDOW_BYTES),
    "values": (sdk.KV_VALUE_BYTES_MAX, kv.VALUE_BYTES_MAX),
    "compares": (sdk.KV_COMPARES_MAX, kv.COMPARES_MAX),
    "actions": (sdk.KV_ACTIONS_MAX, kv.TXN_OPS_MAX, items.BATCH_ITEMS),
    "reads of a transaction": (sdk.KV_TXN_ANSWER_BYTES_MAX, kv.TXN_ANSWER_BYTES_MAX),
    "waiters": (sdk.KV_LOCK_TICKETS_MAX, kv.LOCK_TICKETS_MAX),
    "locks": (sdk.KV_LOCKS_MAX, kv.LOCKS_MAX),
    "shortest TTL": (sdk.KV_SESSION_TTL_MS_MIN, kv.SESSION_TTL_MS_MIN),
    "longest TTL": (sdk.KV_SESSION_TTL_MS_MAX, kv.SESSION_TTL_MS_MAX),
    "depth": (requests.DEPTH_MAX, entities.DEPTH_MAX + 1),
    "divided credits": (entities.DIVIDED_CREDITS, entities.CREDITS // CREDITS_DIVISOR),
}
# In each row, every amount must fit into the next.
ASCENDING = {
    "the waiters of a lock can all watch it": (kv.LOCK_TICKETS_MAX, watches.WATCHERS_MAX),
    "watches leave half of a connection to calls": (
        2 * sdk.WATCHES_PER_CHANNEL_MAX,
        grpc_transport.CONCURRENT_STREAMS_MAX,
    ),
    "an entity's answer fits a reply and a body": (
        entities.CHUNKS_BYTES_MAX,
        entities.VALUE_BYTES_MAX,
        ROUTER.payload_bytes_max,
        server.BODY_BYTES_MAX,
    ),
    "a value fits a body": (kv.VALUE_BYTES_MAX, server.BODY_BYTES_MAX),
    "the largest message fits a frame": (
        PAYLOAD_BYTES_LIMIT + ROUTER.key_bytes_max + ROUTER.headers_bytes_max,
        sdk.GRPC_MESSAGE_BYTES_MAX - ROUTER.frame_bytes_target,
        grpc_transport.MESSAGE_BYTES_MAX,
        grpc_transport.FROM_APPLICATIONS_BYTES_MAX,
    ),
    "the largest message can be parked": (PAYLOAD_BYTES_LIMIT, ROUTER.parked_bytes_per_partition),
    "a batch of the largest items fits a transaction and a command": (
        items.BATCH_ITEMS * (items.VALUE_BYTES_MAX + kv.KEY_BYTES_MAX),
        sdk.KV_TXN_BYTES_MAX,
        kv.BATCH_BYTES_MAX - sdk.FRAME_BYTES_TARGET,
        COMMAND_BYTES_MAX,
    ),
    "an escaped key and escaped headers fit a head": (
        3 * (ROUTER.key_bytes_max + ROUTER.headers_bytes_max),
        request_reader.HEAD_BYTES_MAX,
    ),
    "the lines of a batch can all be in flight": (batches.LINES_MAX, ROUTER.client_in_flight_max),
    "streams leave room for messages": (
        2 * ROUTER.streamed_replies_max,
        ROUTER.client_in_flight_max,
    ),
    "subscriptions leave room for turns": (
        2 * entities.SUBSCRIPTIONS_PER_PARTITION_MAX,
        ROUTER.partition_window,
    ),
    "an entity worker's credits are accepted": (entities.CREDITS, worker_service.CREDITS_MAX),
    "the largest turn fits a line": (
        entities.TURN_BYTES_MAX + 2 * entities.VALUE_BYTES_MAX,
        host.LINE_BYTES_MAX,
    ),
    "HTTP asks for no timeout that is shortened again": (
        sending.TIMEOUT_MS_MAX,
        ROUTER.timeout_ms_max,
    ),
    "a store request ends before its handler": (
        store.TIMEOUT_MS_MAX,
        server.HANDLER_TIMEOUT_S * 1000,
    ),
    "a wait for a lock ends before its handler": (
        locks.WAIT_MS_MAX + 3 * locks.STEP_MS_MAX,
        server.HANDLER_TIMEOUT_S * 1000,
    ),
}


def test_limits_that_are_checked_in_several_places_are_equal() -> None:
    assert {name: values for name, values in EQUAL.items() if len(set(values)) > 1} == {}


def test_what_one_limit_allows_fits_the_next() -> None:
    assert {name: x for name, x in ASCENDING.items() if list(x) != sorted(x)} == {}


TYPESCRIPT, GO, GO_WORKER = "typescript/src/", "go/parti/", "go-worker/worker/"
_GO_TIMES = {"time.Hour": "3600000", "time.Minute": "60000", "time.Second": "1000"}


def constant(folder: str, name: str) -> int:
    """Return a constant of another SDK, which is a product or a shift. Times are in ms."""
    files = (path for path in (ROOT / "sdk" / folder).iterdir() if path.is_file())
    pattern = re.compile(rf"^\s*(?:export )?(?:const )?{name} += ([^;/\n]+)", re.MULTILINE)
    (text,) = {found.strip() for path in files for found in pattern.findall(path.read_text())}
    product, _, shift = text.partition("<<")
    factors = (_GO_TIMES.get(each.strip(), each) for each in product.split("*"))
    return math.prod(map(int, factors)) << int(shift or 0)


COPIES = [
    (TYPESCRIPT, "KEY_BYTES_MAX", sdk.KEY_BYTES_MAX),
    (TYPESCRIPT, "NAME_BYTES_MAX", entities.NAME_BYTES_MAX),
    (TYPESCRIPT, "VALUE_BYTES_MAX", entities.VALUE_BYTES_MAX),
    (TYPESCRIPT, "TURN_BYTES_MAX", entities.TURN_BYTES_MAX),
    (TYPESCRIPT, "READ_BYTES_MAX", entities.LOG_READ_BYTES_MAX),
    (TYPESCRIPT, "SPAN_MS_MAX", entities.SPAN_S_MAX * 1000),
    (TYPESCRIPT, "TIMEOUT_MS_MAX", sdk.TIMEOUT_MS_MAX),
    (TYPESCRIPT, "CALL_TIMEOUT_MS", requests.TIMEOUT_MS),
    (TYPESCRIPT, "EVENTS_MAX", sdk.FAILURES_LOGGED_MAX),
    (GO, "failuresLoggedMax", sdk.FAILURES_LOGGED_MAX),
    (GO, "keyBytesMax", sdk.KEY_BYTES_MAX),
    (GO, "nameBytesMax", entities.NAME_BYTES_MAX),
    (GO, "valueBytesMax", entities.VALUE_BYTES_MAX),
    (GO, "turnBytesMax", entities.TURN_BYTES_MAX),
    (GO, "readBytesMax", entities.LOG_READ_BYTES_MAX),
    (GO, "nestingMax", entities.DEPTH_MAX),
    (GO, "cronMissedMax", entities.CRON_MISSED_MAX),
    (GO, "callTimeout", requests.TIMEOUT_MS),
    (GO_WORKER, "keyBytesMax", sdk.KEY_BYTES_MAX),
    (GO_WORKER, "headersBytesMax", sdk.HEADERS_BYTES_MAX),
    (GO_WORKER, "frameItemsMax", sdk.FRAME_ITEMS_MAX),
    (GO_WORKER, "grpcBytesMax", sdk.GRPC_MESSAGE_BYTES_MAX),
    (GO_WORKER, "streamWindowBytes", sdk.STREAM_WINDOW_BYTES),
    (GO_WORKER, "defaultTimeout", ROUTER.default_timeout_ms),
    (GO_WORKER, "timeoutMax", sdk.TIMEOUT_MS_MAX),
    (GO_WORKER, "unsettledMax", sdk.UNSETTLED_ITEMS_MAX),
    (GO_WORKER, "unsettledBytesMax", sdk.UNSETTLED_BYTES_MAX),
    (GO_WORKER, "creditsMax", worker_service.CREDITS_MAX),
    (GO_WORKER, "callbacksMax", sdk.CALLBACKS_MAX),
    (GO_WORKER, "preparesMax", sdk.PREPARES_MAX),
    (GO_WORKER, "chainLinksMax", chains.LINKS_MAX),
    (GO_WORKER, "itemNameBytesMax", items.NAME_BYTES_MAX),
    (GO_WORKER, "itemWeightMax", items.WEIGHT_MAX),
    (GO_WORKER, "itemValueBytesMax", items.VALUE_BYTES_MAX),
    (GO_WORKER, "itemLevelsMax", NESTING_LEVELS_MAX),
    (GO_WORKER, "itemsPerBatch", items.BATCH_ITEMS),
]


@pytest.mark.slow
def test_typescript_and_go_have_the_limits_of_python() -> None:
    assert [(folder, name, constant(folder, name)) for folder, name, _ in COPIES] == COPIES


@pytest.mark.parametrize(
    ("folder", "body", "silence"),
    [(TYPESCRIPT, "BODY_BYTES_MAX", "SILENCE_MS_MAX"), (GO, "bodyBytesMax", "silenceMax")],
)
def test_typescript_and_go_accept_what_the_host_and_the_sidecar_send(folder, body, silence) -> None:
    assert constant(folder, body) >= host.REQUEST_BYTES_TARGET + host.LINE_BYTES_MAX
    assert constant(folder, silence) >= 2 * events.KEEP_ALIVE_S * 1000


def test_the_page_names_the_limits_that_only_typescript_and_go_have() -> None:
    page = (ROOT / "docs/reference/limits.md").read_text()
    depth, requests_max = constant(GO, "depthMax"), constant(GO, "connectionsMax")
    assert f"DEPTH_MAX = {depth};" in (ROOT / "sdk" / TYPESCRIPT / "values.ts").read_text()
    assert constant(TYPESCRIPT, "CONNECTIONS_MAX") == requests_max
    assert depth == NESTING_LEVELS_MAX
    assert f"runs {requests_max:,} requests" in page
