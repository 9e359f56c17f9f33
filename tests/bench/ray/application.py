"""The handler and the caller of both systems. Each runs in its own environment, without the other.

With the argument `worker`, this is parti's worker. With `SYSTEM ADDRESS TIMEOUT_S KEY...`, it is
the caller, which answers each command on its standard input with a line `reply VALUE`:

    owners                          replies with the process id of each key's handler
    load PAYLOAD IN_FLIGHT SECONDS  replies with the rate, p50 and p99 of a closed loop
    probe INTERVAL_NS KEY...        calls the keys in turn from now on
"""

import asyncio
import itertools
import os
import sys
import time
from functools import partial
from importlib import import_module

import uvloop

from tests.bench.pekko.probing import probe, reserve_output, write
from tests.bench.stats import Load
from tests.process.networks.namespaces import HOSTS, require_only_loopback

WORK_S = 0.005
REPLY_BYTES = 256
PAYLOADS = {"work": b"work", "small": bytes(REPLY_BYTES), "large": bytes(1_000_000)}


def answer(payload):
    if payload == b"who":
        return b"%d" % os.getpid()
    if payload == b"work":
        until_s = time.thread_time() + WORK_S
        while time.thread_time() < until_s:
            pass
    return payload[:REPLY_BYTES]


async def handle(message):
    return answer(message.payload)


class Shard:
    """Ray's actor. An actor for each key would cost a process for each key."""

    async def handle(self, _key, payload):
        return answer(payload)


async def connect_parti(address, _keys):
    client = await import_module("parti").Client(address).__aenter__()

    async def call(key, payload):
        return (await client.send(key=key, payload=payload, idempotent=True)).payload

    return call


async def connect_ray(address, keys):
    """Start an actor on each node. It restarts elsewhere after a fault, and its calls repeat."""
    require_only_loopback("Ray")
    ray = import_module("ray")
    near = import_module("ray.util.scheduling_strategies").NodeAffinitySchedulingStrategy
    ray.init(address, _node_ip_address=address.partition(":")[0], log_to_driver=False)
    nodes = ray.nodes()
    assert len(nodes) == len(HOSTS), nodes
    actor = ray.remote(num_cpus=1, max_restarts=-1, max_task_retries=-1)(Shard)
    shards = [
        actor.options(scheduling_strategy=near(x["NodeID"], soft=True)).remote() for x in nodes
    ]
    methods = {key: shard.handle for key, shard in zip(keys, itertools.cycle(shards))}

    async def call(key, payload):
        return await methods[key].remote(key, payload)

    return call


async def load(call, keys, payload, in_flight, seconds):
    async def repeat():
        while (sent_s := time.perf_counter()) < begun_s + seconds:
            assert await call(next(turns), payload) == payload[:REPLY_BYTES]
            latencies_s.append(time.perf_counter() - sent_s)

    turns, latencies_s, begun_s = itertools.cycle(keys), [], time.perf_counter()
    await asyncio.gather(*(repeat() for _ in range(in_flight)))
    return Load.of(time.perf_counter() - begun_s, latencies_s)


async def is_answered(call, timeout_s, key):
    try:
        await asyncio.wait_for(call(key, PAYLOADS["small"]), timeout_s)
    except TimeoutError:  # both systems repeat calls, so any other error fails the run
        return False
    return True


async def serve(system, address, timeout_s, *keys):
    call = await (connect_parti if system == "parti" else connect_ray)(address, keys)
    async with asyncio.TaskGroup() as tasks:
        while words := (await asyncio.to_thread(sys.stdin.readline)).split():
            match words:
                case ["owners"]:
                    write("reply", *[int(await call(key, b"who")) for key in keys])
                case ["load", payload, in_flight, seconds]:
                    done = await load(call, keys, PAYLOADS[payload], int(in_flight), float(seconds))
                    write("reply", done.per_second, done.p50_ms, done.p99_ms)
                case ["probe", interval_ns, *probed]:
                    limited = partial(is_answered, call, float(timeout_s))
                    tasks.create_task(probe(limited, tasks, int(interval_ns), probed))
                    write("reply", "probing")
                case _:
                    raise ValueError(f"unknown command {words}")


if __name__ == "__main__":
    if sys.argv[1:] == ["worker"]:
        import_module("parti").Worker(handle, concurrency="key").run_forever()
    else:
        reserve_output()
        uvloop.run(serve(*sys.argv[1:]))
