"""Each way to call an application. A caller returns whether the text came back, or it raises."""

import asyncio
import json
import uuid
from contextlib import aclosing, closing, suppress
from typing import NamedTuple

import grpc.aio
import h11

import parti
from parti_proto import app_pb2, app_pb2_grpc
from tests.parti_gateway.wire import UPGRADE, Peer, frame, request
from tests.process.garbage.applications import Log

CHUNKS = {"chunks": "yes"}
FAILURES = (
    parti.PartiError,
    parti.EntityError,
    grpc.aio.AioRpcError,
    h11.RemoteProtocolError,
    OSError,
    EOFError,
)


class Call(NamedTuple):
    key: str
    text: str
    timeout_s: float

    @property
    def options(self):
        return {"key": self.key, "payload": self.text, "timeout": self.timeout_s}

    @property
    def query(self):
        return f"key={self.key}&timeout_ms={self.timeout_s * 1000:.0f}"


async def send(rig, call):
    return (await rig.client.send(**call.options)).payload.decode() == call.text


async def send_many(rig, call):
    messages = [parti.Outgoing(key=call.key, payload=call.text)]
    [reply] = await rig.client.send_many(messages, timeout=call.timeout_s)
    return isinstance(reply, parti.Reply) and reply.payload.decode() == call.text


async def stream(rig, call):
    async with rig.client.stream(**call.options, headers=CHUNKS) as chunks:
        return call.text in [chunk.decode() async for chunk in chunks]


async def sync_send(rig, call):
    return await _in_thread(lambda: [rig.sync_client.send(**call.options).payload], call)


async def sync_stream(rig, call):
    def read():
        with rig.sync_client.stream(**call.options, headers=CHUNKS) as chunks:
            return list(chunks)

    return await _in_thread(read, call)


async def _in_thread(replies, call):
    def run():
        with suppress(*FAILURES):  # an error that leaves a thread forms a cycle in asyncio
            return call.text.encode() in replies()

    return await asyncio.to_thread(run)


async def entity_call(method, rig, call):
    entity = rig.client.entity(Log, call.key, timeout=call.timeout_s)
    return await getattr(entity, method)(call.text) == call.text


async def entity_call_with_id(rig, call):
    entity = rig.client.entity(Log, call.key, call_id=uuid.uuid4().hex, timeout=call.timeout_s)
    return await entity.turn(call.text) == call.text


async def entity_stream(method, rig, call):
    entity = rig.client.entity(Log, call.key, timeout=call.timeout_s)
    return call.text in [chunk async for chunk in getattr(entity, method)(call.text)]


async def entity_viewer(method, rig, call):
    states = getattr(rig.client.entity(Log, call.key), method)(call.text)
    async with asyncio.timeout(call.timeout_s), aclosing(states):
        return await anext(states) == call.text


async def http_send(rig, call):
    return await _post(rig.addresses.http, f"/v1/send?{call.query}", call.text, call)


async def http_stream(rig, call):
    target = f"/v1/stream?{call.query}"
    return await _post(rig.addresses.http, target, call.text, call, "Parti-H-Chunks: yes\r\n")


async def http_entity(method, rig, call):
    target = f"/v1/entities/Log/{method}?{call.query}"
    headers = "Accept: text/event-stream\r\n" if method == "chunks" else ""
    return await _post(rig.addresses.http, target, json.dumps([call.text]), call, headers)


async def http_viewer(rig, call):
    target, accept = f"/v1/entities/Log/watch?{call.query}", "Accept: text/event-stream\r\n"
    with closing(await Peer.connect(rig.addresses.http)) as peer:
        peer.send(_request(target, json.dumps([call.text]), accept))
        received = b""
        async with asyncio.timeout(call.timeout_s):
            while b'"reason"' not in received and (data := await peer.reader.read(1 << 18)):
                received += data
                if call.text.encode() in received:
                    return True
    return False


async def gateway_request(rig, call):
    route = "brief" if call.timeout_s < 1 else "docs"
    async with asyncio.timeout(call.timeout_s + 1):
        return await _post(rig.addresses.gateway, f"/{route}/{call.key}", call.text, call)


async def gateway_websocket(rig, call):
    with closing(await Peer.connect(rig.addresses.gateway)) as peer:
        async with asyncio.timeout(call.timeout_s):
            if (await peer.ask(f"/docs/{call.key}", headers=UPGRADE)).status != 101:
                return False
            peer.send(frame(call.text.encode(), masked=True))
            return (await peer.read_frame())[1] == call.text.encode()


def _request(target, body, headers):
    return request(target, "POST", headers, body.encode()).replace(b": a\r", b": localhost\r", 1)


async def _post(address, target, body, call, headers=""):
    with closing(await Peer.connect(address)) as peer:
        peer.send(_request(target, body, headers))
        reply = await peer.read_response("POST")
    if reply is None or reply.status != 200 or b"event: error" in reply.body:
        return False
    return call.text.encode() in reply.body


async def grpc_send(rig, call):
    message = app_pb2.SendRequest(key=call.key.encode(), payload=call.text.encode())
    async with _channel(rig.addresses.app) as channel:
        reply = await app_pb2_grpc.RouterStub(channel).Send(message, timeout=call.timeout_s)
    return reply.payload == message.payload


async def grpc_stream(rig, call):
    message = app_pb2.SendRequest(key=call.key.encode(), payload=call.text.encode())
    async with _channel(rig.addresses.app) as channel:
        chunks = app_pb2_grpc.RouterStub(channel).Stream(message, timeout=call.timeout_s)
        return message.payload in [chunk.payload async for chunk in chunks]


async def gateway_grpc(rig, call):
    async with _channel(rig.addresses.gateway) as channel:
        echo, metadata = channel.unary_unary("/shop.Carts/Echo"), [("x-tenant", call.key)]
        reply = await echo(call.text.encode(), metadata=metadata, timeout=call.timeout_s)
    return reply.decode() == call.text


def _channel(address):
    """Return a channel with a connection of its own."""
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    return grpc.aio.insecure_channel(address, options)
