"""An HTTP server, as a worker that the Python client calls, and behind the gateway."""

import asyncio
import re
from contextlib import asynccontextmanager, closing
from functools import partial

from parti_cli.dev.gateway import gateway_flags
from parti_common.net.addresses import split_address
from tests.bench.overload.kinds.python import as_message, called_from_python
from tests.bench.overload.service import Kind, Service, cluster_of
from tests.bench.overload.situations import ISOLATION, SITUATIONS
from tests.overload.judge import ANSWERED, REFUSED, UNKNOWN
from tests.released.programs import TODAY

SERVER = "tests.bench.overload.sleeping_server"
FEW, MANY = 4, 64  # requests at once
TIMEOUTS_S = (2, 4, 8, 10, 30, 60, 120)  # those that the situations use; each has a route
ROUTES = [f"/{each}/{{key}},timeout={each}s" for each in TIMEOUTS_S]


def worker(order, threads, members, programs):
    return called_from_python(
        as_message,
        members,
        programs,
        worker=TODAY.with_sdk(SERVER, str(threads)),
        http_path="/messages",
        sidecar_arguments=[f"--worker-order={order}", f"--worker-concurrency={threads}"],
    )


async def get(address, call):
    """Make a call on a new connection. Its route has its timeout."""
    target = f"/{round(call.timeout_s)}/{call.key}?{call.work_s}"
    try:
        async with asyncio.timeout(call.timeout_s):
            reader, writer = await asyncio.open_connection(*split_address(address))
            with closing(writer):
                writer.write(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
    except (OSError, asyncio.IncompleteReadError) as error:
        return UNKNOWN, type(error).__name__
    if head.startswith("HTTP/1.1 200"):
        return ANSWERED, ""
    reason = re.search(r"Parti-Reason: (\w+)", head)[1]
    return REFUSED if "Parti-Executed: no" in head else UNKNOWN, reason


@asynccontextmanager
async def gateway(threads, members, programs):
    flags = [*gateway_flags(ROUTES), f"--gateway-requests-max={threads}"]
    server = TODAY.with_sdk(SERVER, str(threads))
    async with cluster_of(members, programs, worker=server, sidecar_arguments=flags) as cluster:
        yield Service(cluster, partial(get, cluster.addresses("m1").gateway))


kind = partial(Kind, external=False)
pooled = partial(kind, serial="", slots=FEW, work_s=0.1)
KINDS = [
    kind("http", partial(worker, "partition", MANY), (*SITUATIONS,), serial="partition"),
    kind("http-keys", partial(worker, "key", MANY), ("hot_key",)),
    pooled("http-pool", partial(worker, "none", FEW), ("overload",)),
    pooled("gateway", partial(gateway, FEW), ("overload", "keeping_up", "fatal_call")),
    kind("gateway-keys", partial(gateway, MANY), ISOLATION[:2], serial=""),
]
