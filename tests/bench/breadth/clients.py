"""The ways to messages, the store, items and feeds, other than the programs and the commands."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, closing
from itertools import islice
from typing import Any, Final

import aiohttp
import grpc

import parti
from parti import kv
from parti_cli.dev.processes import send_signal
from parti_proto import app_pb2, app_pb2_grpc, kv_pb2, kv_pb2_grpc
from tests.bench import feed_rate
from tests.bench.breadth import servers
from tests.bench.breadth.measuring import Way
from tests.bench.entities.cluster import WAIT_S
from tests.feeds.sources import source_of

BY_KEY: Final = 2**32 - 1


class Python(Way):
    name = "Python"
    server: type[servers.Cluster] = servers.Messages

    async def open(self) -> None:
        address = (await self.use(self.server)).address
        self.client = await self.lab.stack.enter_async_context(parti.Client(address))

    async def send(self, pairs):
        sending = (self.client.send(key=key, payload=text) for key, text in pairs)
        return [reply.payload.decode() for reply in await asyncio.gather(*sending)]

    async def echo(self, payload):
        return (await self.client.send(key="key", payload=payload)).payload == payload

    async def send_many(self, pairs):
        replies = await self.client.send_many(parti.Outgoing(text, key) for key, text in pairs)
        return [reply.payload.decode() for reply in replies]

    async def stream(self, text):
        async with self.client.stream(key="stream", payload=text) as chunks:
            return [chunk.decode() async for chunk in chunks]

    async def put(self, pairs):
        return [await self.client.kv.put(*pair) for pair in pairs]

    async def get(self, keys):
        return [(await self.client.kv.get(key)).value.decode() for key in keys]

    async def get_all(self, keys, stale):
        entries = await asyncio.gather(*(self.client.kv.get(key, stale=stale) for key in keys))
        return [entry.value.decode() for entry in entries]

    async def txn(self, pairs):
        return (await self.client.kv.txn(then=[kv.Put(*pair) for pair in pairs])).succeeded

    async def range(self, prefix):
        return [item.entry.value.decode() async for item in self.client.kv.range(prefix)]

    async def watch(self, prefix, after, count):
        async with aclosing(self.client.kv.watch(prefix, after=after)) as changes:
            return [(await anext(changes)).value.decode() for _ in range(count)]

    async def lock(self, name, count):
        async def hold():
            async with self.client.lock(name) as lock:
                return lock.token

        return await asyncio.gather(*(hold() for _ in range(count)))

    async def add_items(self, name, items):
        return await self.client.items(name).add_many(parti.ItemSpec(**item) for item in items)

    async def run_items(self, names):
        await self.client.items("running").add_many(names)
        await servers.until(self.client, "items", len(names))
        removed = await self.client.items("running").remove_many(names)
        await servers.until(self.client, "items", 0)
        return removed

    async def list_items(self, name):
        return [item.name for item in await self.client.items(name).list()]


class Tasks(Python):
    """The same items in the store, and a task of asyncio for each."""

    name = "the store and asyncio"

    async def run_items(self, names):
        await self.client.items("idle").add_many(names)
        items = await self.client.items("idle").list()
        tasks = [asyncio.create_task(asyncio.Event().wait()) for _ in items]
        removed = await self.client.items("idle").remove_many(names)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        return removed


class Blocking(Way):
    name = "blocking Python"
    server: type[servers.Cluster] = servers.Messages

    async def open(self) -> None:
        address = (await self.use(self.server)).address
        self.client = self.lab.stack.enter_context(parti.SyncClient(address))

    async def echo(self, payload):
        return self.client.send(key="key", payload=payload).payload == payload

    async def send_many(self, pairs):
        replies = self.client.send_many(parti.Outgoing(text, key) for key, text in pairs)
        return [reply.payload.decode() for reply in replies]

    async def stream(self, text):
        with self.client.stream(key="stream", payload=text) as chunks:
            return [chunk.decode() for chunk in chunks]

    async def put(self, pairs):
        return [self.client.kv.put(*pair) for pair in pairs]

    async def get(self, keys):
        return [self.client.kv.get(key).value.decode() for key in keys]

    async def range(self, prefix):
        return [item.entry.value.decode() for item in self.client.kv.range(prefix)]

    async def watch(self, prefix, after, count):
        with closing(self.client.kv.watch(prefix, after=after)) as changes:
            return [change.value.decode() for change in islice(changes, count)]


async def events_of(response: aiohttp.ClientResponse) -> AsyncIterator[Any]:
    """Yield the data of server-sent events."""
    rest = b""
    async for part in response.content.iter_any():
        *lines, rest = (rest + part).split(b"\n")
        for line in lines:
            if line.startswith(b"data: "):
                yield json.loads(line[6:].decode())


class Http(Way):
    name = "HTTP"
    server: type[servers.Cluster] = servers.Messages

    async def open(self) -> None:
        self.cluster = await self.use(self.server)
        pool = aiohttp.TCPConnector(limit=0, keepalive_timeout=120)
        session = aiohttp.ClientSession(self.cluster.url, connector=pool, raise_for_status=True)
        self.session = await self.lab.stack.enter_async_context(session)

    async def ask(self, method: str, path: str, body: str | None = None, **query: Any) -> str:
        async with self.session.request(method, f"/v1/{path}", params=query, data=body) as response:
            return (await response.read()).decode()

    async def send(self, pairs):
        return await asyncio.gather(*(self.ask("POST", "send", text, key=k) for k, text in pairs))

    async def echo(self, payload):
        async with self.session.post("/v1/send?key=key", data=payload) as response:
            return await response.read() == payload

    async def send_many(self, pairs):
        lines = "\n".join(json.dumps({"key": key, "data": text}) for key, text in pairs)
        replies = await self.ask("POST", "send-many", lines)
        return [json.loads(line)["data"] for line in replies.splitlines()]

    async def stream(self, text):
        async with self.session.post("/v1/stream?key=stream", data=text) as response:
            return [event["data"] async for event in events_of(response) if "data" in event]

    async def put(self, pairs):
        replies = [await self.ask("PUT", "kv", text, key=key) for key, text in pairs]
        return [json.loads(reply)["revision"] for reply in replies]

    async def get(self, keys):
        return [await self.ask("GET", "kv", key=key) for key in keys]

    async def txn(self, pairs):
        puts = [{"op": "put", "key": key, "value": text} for key, text in pairs]
        return json.loads(await self.ask("POST", "txn", json.dumps({"then": puts})))["succeeded"]

    async def range(self, prefix):
        items, page = [], {"more": True}
        while page["more"]:
            after = {"after": items[-1]["key"]} if items else {}
            page = json.loads(await self.ask("GET", "range", prefix=prefix, **after))
            items += page["items"]
        return [item["value"] for item in items]

    async def watch(self, prefix, after, count):
        values, query = [], {"prefix": prefix, "after": after}
        async with self.session.get("/v1/watch", params=query) as response:
            async for event in events_of(response):
                values += [change["value"] for change in event.get("changes", ())]
                if len(values) >= count:
                    break
        return values


class Grpc(Way):
    name = "gRPC"

    async def open(self) -> None:
        address = (await self.use(servers.Messages)).address
        channel = self.lab.stack.enter_context(grpc.insecure_channel(address))
        self.router, self.kv = app_pb2_grpc.RouterStub(channel), kv_pb2_grpc.KVStub(channel)

    async def send(self, pairs):
        requests = (app_pb2.SendRequest(key=k.encode(), payload=v.encode()) for k, v in pairs)
        calls = [self.router.Send.future(request, WAIT_S) for request in requests]
        return [call.result().payload.decode() for call in calls]

    async def echo(self, payload):
        request = app_pb2.SendRequest(key=b"key", payload=payload)
        return self.router.Send(request, WAIT_S).payload == payload

    async def send_many(self, pairs):
        keys, texts = ([text.encode() for text in column] for column in zip(*pairs, strict=True))
        ids, replies = range(1, len(pairs) + 1), {}
        frame = app_pb2.SendFrame(id=ids, partition=[BY_KEY] * len(ids), key=keys, payload=texts)
        for results in self.router.SendStream(iter([frame]), WAIT_S):
            replies.update(zip(results.id, results.payload, strict=True))
        return [replies[number].decode() for number in ids]

    async def stream(self, text):
        request = app_pb2.SendRequest(key=b"stream", payload=text.encode())
        return [chunk.payload.decode() for chunk in self.router.Stream(request, WAIT_S)]

    async def put(self, pairs):
        requests = (kv_pb2.KvPutRequest(key=k.encode(), value=v.encode()) for k, v in pairs)
        return [self.kv.Put(request, WAIT_S).revision for request in requests]

    async def get(self, keys):
        requests = (kv_pb2.KvGetRequest(key=key.encode()) for key in keys)
        return [self.kv.Get(request, WAIT_S).value.decode() for request in requests]

    async def txn(self, pairs):
        puts = [{"put": {"key": key.encode(), "value": text.encode()}} for key, text in pairs]
        return self.kv.Txn(kv_pb2.KvTxnRequest(then=puts), WAIT_S).succeeded

    async def range(self, prefix):
        values, request = [], kv_pb2.KvRangeRequest(prefix=prefix.encode())
        while True:
            page = self.kv.Range(request, WAIT_S)
            values += [item.value.decode() for item in page.items]
            if not page.more:
                return values
            request.after = page.items[-1].key

    async def watch(self, prefix, after, count):
        replies = self.kv.Watch(kv_pb2.KvWatchRequest(prefix=prefix.encode(), after=after), WAIT_S)
        values = [*islice((x.value.decode() for reply in replies for x in reply.changes), count)]
        replies.cancel()
        return values


class NatsFeed(Python):
    """The worker is frozen while the records are published, so that it then reads a backlog."""

    name, server = "Python, NATS", servers.Feeds
    broker, reader = "nats", "worker"

    async def open(self) -> None:
        await super().open()
        self.feeds = await self.lab.way(servers.Feeds)
        self.processes |= self.feeds.brokers[self.broker]
        source = source_of(*self.feeds.streams[self.broker, self.reader])
        self.source = await self.lab.stack.enter_async_context(source)

    async def publish(self, pairs) -> None:
        for start in range(0, len(pairs), 100):
            await asyncio.gather(*(self.source.publish(*x) for x in pairs[start : start + 100]))

    async def do(self, timed: Callable[[], Any], _job: str, pairs) -> int:
        self.feeds.bytes += sum(len(text.encode()) for _, text in pairs)
        worker = self.feeds.cluster.member("m1").worker
        send_signal(worker, signal.SIGSTOP)
        await self.publish(pairs)
        async with timed():
            send_signal(worker, signal.SIGCONT)
            await servers.until(self.client, "bytes", self.feeds.bytes)
        return len(pairs)


class RedisFeed(NatsFeed):
    name, broker = "Python, Redis", "redis"


class PlainNats(NatsFeed):
    name, reader = "nats-py", "plain"

    async def open(self) -> None:
        await super().open()
        self.processes = self.feeds.brokers[self.broker]
        read = feed_rate.plain_nats if self.broker == "nats" else feed_rate.plain_redis
        self.batches = read(*self.feeds.streams[self.broker, self.reader][1:])
        self.lab.stack.push_async_callback(self.batches.aclose)

    async def do(self, timed: Callable[[], Any], _job: str, pairs) -> int:
        await self.publish(pairs)
        count = 0
        async with timed():
            while count < len(pairs):
                count += await anext(self.batches)
        return count


class PlainRedis(PlainNats):
    name, broker = "redis-py", "redis"
