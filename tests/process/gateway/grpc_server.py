"""A grpcio server that knows nothing of parti except the metadata that it notes in a journal.

It serves the interoperability cases, health checks, and `shop.Carts`: `Add` notes its request,
`Watch` streams for ever, and `Forget` notes an eviction. It is unhealthy while the file `sick`
exists. All servers share the folder in the argument.
"""

import asyncio
import json
import os
import signal
import sys
from pathlib import Path

import grpc
import grpc.aio
from grpc_health.v1.health_pb2 import HealthCheckResponse

from tests.support import grpc_interop


def echoing(handler):
    async def echo_and_handle(request, context):
        metadata = list(context.invocation_metadata())
        context.set_trailing_metadata([m for m in metadata if m[0].endswith("echo-trailing-bin")])
        if initial := [each for each in metadata if each[0] == grpc_interop.INITIAL]:
            await context.send_initial_metadata(initial)
        return await handler(request, context)

    return echo_and_handle


async def main(folder: Path) -> None:
    journal = os.open(folder / "journal", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    member = os.environ["PARTI_MEMBER"]

    def note(what, context):
        given = dict(context.invocation_metadata())
        line = {"member": member, "what": what, "key": given["parti-key"]}
        line |= {"partition": int(given["parti-partition"]), "epoch": int(given["parti-epoch"])}
        os.write(journal, json.dumps(line).encode() + b"\n")

    async def add(request, context):
        note(request.decode(), context)
        if request.startswith(b"hold "):
            await asyncio.Event().wait()  # until the call is cancelled
        await asyncio.sleep(0.02)  # so that faults meet calls that have run but not answered
        return member.encode()

    async def watch(_request, _context):
        while True:
            yield member.encode()
            await asyncio.sleep(0.5)

    async def forget(_request, context):
        note("forget", context)
        return b""

    async def check(_request, _context):
        is_sick = (folder / "sick").exists()
        return HealthCheckResponse(
            status="NOT_SERVING" if is_sick else "SERVING"
        ).SerializeToString()

    unary = grpc.unary_unary_rpc_method_handler
    carts = {"Add": unary(add), "Forget": unary(forget)}
    services = {
        "shop.Carts": carts | {"Watch": grpc.unary_stream_rpc_method_handler(watch)},
        "grpc.health.v1.Health": {"Check": unary(check)},
        grpc_interop.SERVICE: grpc_interop.handlers(echoing),
    }
    server = grpc.aio.server(
        handlers=[grpc.method_handlers_generic_handler(*each) for each in services.items()]
    )
    server.add_insecure_port(f"127.0.0.1:{os.environ['PORT']}")
    await server.start()
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    await stopping.wait()
    await server.stop(1)


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
