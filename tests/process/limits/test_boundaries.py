"""One real sidecar accepts each limit through the public API, and refuses one more by name."""

import asyncio
import io
import json
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass

import aiohttp
import pytest
import pytest_asyncio

import parti
from parti import _limits as sdk
from parti import kv
from parti_cli.dev.cluster import DevCluster
from parti_common.formats import items
from parti_kv import limits as store
from parti_proto import app_pb2
from parti_server.http.server import BODY_BYTES_MAX
from parti_shard.limits import RouterLimits
from parti_shard.owner.reported_load import AMOUNT_MAX
from parti_sidecar.app_api.router_service import WATCHERS_MAX
from parti_sidecar.app_api.worker_service import CREDITS_MAX, NAME_CHARACTERS_MAX
from parti_sidecar.http_api.batches import LINES_MAX
from tests.support.boundaries import Boundary

pytestmark = [
    pytest.mark.process,
    pytest.mark.timeout(120),
    pytest.mark.asyncio(loop_scope="module"),
]

ROUTER = RouterLimits()
PUT_OVERHEAD = 15  # what protobuf adds to a large value with a key of one letter
PATIENT = ("--lease-ttl-ms", "20000", "--worker-silence-ms", "30000")


@dataclass
class Api:
    client: parti.Client
    session: aiohttp.ClientSession
    attached: AsyncExitStack | None = None

    async def attach(self, **options) -> None:
        """Replace the worker; raise if the sidecar refuses the new one."""
        await self.detach()
        async with AsyncExitStack() as stack:
            worker = parti.Worker(answer, self.client.address, **options)
            await (await stack.enter_async_context(worker)).ready()
            self.attached = stack.pop_all()

    async def detach(self) -> None:
        attached, self.attached = self.attached, None
        if attached is not None:
            await attached.aclose()

    async def http(self, method: str, path: str, body: bytes = b"") -> bytes:
        async with self.session.request(method, path, data=io.BytesIO(body)) as response:
            data = await response.read()
            if response.status != 200:
                raise OSError(f"{response.status} {data.decode()}")
            return data


async def chunk_of(size: int):
    yield bytes(size)


def answer(message: parti.Message):
    """Reply with as many bytes as the header `reply` or `chunk` names."""
    if "chunk" in message.headers:
        return chunk_of(int(message.headers["chunk"]))
    return bytes(int(message.headers.get("reply", 0)))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    with DevCluster(tmp_path_factory.mktemp("boundaries") / "cluster") as cluster:
        cluster.up(1, partitions=4, sidecar_arguments=PATIENT)
        addresses = cluster.addresses("m1")
        async with (
            parti.Client(addresses.app) as client,
            aiohttp.ClientSession(f"http://{addresses.http}") as session,
        ):
            made = Api(client, session)
            try:
                yield made
            finally:
                await made.detach()


async def send_headers(api: Api, size: int) -> None:
    overhead = app_pb2.Headers(values={"a": "x" * size}).ByteSize() - size
    await api.client.send(key="k", payload=b"", headers={"a": "x" * (size - overhead)})


async def get_reply(api: Api, size: int) -> None:
    assert (
        len((await api.client.send(key="k", payload=b"", headers={"reply": str(size)})).payload)
        == size
    )


async def get_chunk(api: Api, size: int) -> None:
    async with api.client.stream(key="k", payload=b"", headers={"chunk": str(size)}) as chunks:
        assert [len(chunk) async for chunk in chunks] == [size]


async def watch_table(api: Api, count: int) -> None:
    async with AsyncExitStack() as stack:
        for _ in range(count):
            await anext(await stack.enter_async_context(aclosing(api.client.watch_table())))


async def put_value(api: Api, size: int) -> None:
    await api.client.kv.put("value", bytes(size))
    assert len((await api.client.kv.get("value")).value) == size


async def run_transaction(api: Api, size: int) -> None:
    values_bytes = size - 2 * PUT_OVERHEAD
    first = values_bytes // 2
    await api.client.kv.txn(
        then=[kv.Put("a", bytes(first)), kv.Put("b", bytes(values_bytes - first))]
    )


async def read_in_transaction(api: Api, size: int) -> None:
    await asyncio.gather(api.client.kv.put("a", bytes(size - 1)), api.client.kv.put("b", b"x"))
    await api.client.kv.txn(then=[kv.Get("a"), kv.Get("b")])


async def take_lock(api: Api, name: str = "lock", ttl_ms: int = 60_000) -> None:
    async with api.client.lock(name, ttl=ttl_ms / 1000) as lock:
        assert lock.held


async def post_lines(api: Api, count: int) -> None:
    body = await api.http("POST", "/v1/send-many?timeout_ms=60000", b'{"key":"a"}\n' * count)
    assert ["data" in json.loads(line) for line in body.splitlines()] == [True] * count


async def post_items(api: Api, count: int) -> None:
    body = json.dumps({"add": [{"name": str(number)} for number in range(count)]}).encode()
    assert json.loads(await api.http("POST", "/v1/items?set=http", body))["added"] == count


async def accept_memory(_partition: int, _epoch: int, memory: bytes | None) -> None: ...


async def charge(api: Api, amount: int) -> None:
    parti.Worker(answer, api.client.address).charge(0, amount)


BOUNDARIES = {
    "payload": Boundary(
        ROUTER.payload_bytes_max, lambda api, n: api.client.send(key="k", payload=bytes(n))
    ),
    "reply": Boundary(ROUTER.payload_bytes_max, get_reply),
    "chunk": Boundary(ROUTER.payload_bytes_max, get_chunk),
    "key": Boundary(ROUTER.key_bytes_max, lambda api, n: api.client.send(key="k" * n, payload=b"")),
    "headers": Boundary(ROUTER.headers_bytes_max, send_headers),
    "timeout": Boundary(
        ROUTER.timeout_ms_max // 1000,
        lambda api, n: api.client.send(key="k", payload=b"", timeout=n),
    ),
    "table watches": Boundary(WATCHERS_MAX, watch_table),
    "store key": Boundary(store.KEY_BYTES_MAX, lambda api, n: api.client.kv.put("k" * n, b"")),
    "value": Boundary(store.VALUE_BYTES_MAX, put_value),
    "compares": Boundary(
        store.COMPARES_MAX, lambda api, n: api.client.kv.txn([kv.Compare("a", revision=0)] * n)
    ),
    "actions": Boundary(
        store.TXN_OPS_MAX,
        lambda api, n: api.client.kv.txn(then=[kv.Put(f"{i}", b"") for i in range(n)]),
    ),
    "transaction": Boundary(sdk.KV_TXN_BYTES_MAX, run_transaction),
    "transaction reads": Boundary(store.TXN_ANSWER_BYTES_MAX, read_in_transaction),
    "lock name": Boundary(store.KEY_BYTES_MAX, lambda api, n: take_lock(api, "k" * n)),
    "ttl": Boundary(store.SESSION_TTL_MS_MAX, lambda api, n: take_lock(api, ttl_ms=n), "to 1 h"),
    "item": Boundary(items.NAME_BYTES_MAX, lambda api, n: api.client.items("s").add("i" * n)),
    "item weight": Boundary(
        items.WEIGHT_MAX, lambda api, n: api.client.items("s").add("heavy", weight=n)
    ),
    "item data": Boundary(
        items.VALUE_BYTES_MAX,
        lambda api, n: api.client.items("s").add("large", data="x" * (n - len('{"data":""}'))),
    ),
    "http body": Boundary(
        BODY_BYTES_MAX, lambda api, n: api.http("POST", "/v1/send?key=k", bytes(n))
    ),
    "http lines": Boundary(LINES_MAX, post_lines),
    "http key": Boundary(
        store.KEY_BYTES_MAX, lambda api, n: api.http("PUT", f"/v1/kv/{'%00' * n}")
    ),
    "http value": Boundary(
        store.VALUE_BYTES_MAX, lambda api, n: api.http("PUT", "/v1/kv/value", bytes(n))
    ),
    "http ttl": Boundary(
        store.SESSION_TTL_MS_MAX,
        lambda api, n: api.http("POST", f"/v1/lock/acquire?name=http&ttl_ms={n}"),
    ),
    "http items": Boundary(items.BATCH_ITEMS, post_items),
    "credits": Boundary(CREDITS_MAX, lambda api, n: api.attach(credits=n)),
    "memory format": Boundary(
        sdk.MEMORY_FORMAT_CHARS_MAX,
        lambda api, n: api.attach(memory_format="f" * n, on_assigned=accept_memory),
    ),
    "charge": Boundary(int(AMOUNT_MAX), charge, r"1e\+15"),
    "worker name": Boundary(NAME_CHARACTERS_MAX, lambda api, n: api.attach(name="w" * n)),
}


@pytest.mark.parametrize("case", BOUNDARIES)
async def test_the_limit_passes_and_one_more_is_refused_by_name(api: Api, case: str) -> None:
    if api.attached is None:
        await api.attach()
    await BOUNDARIES[case].check(api)
