"""The entry point of the gateway process, which the sidecar starts. It must not import gRPC."""

import asyncio
import gc
import os
import resource
import signal
import socket
import sys
from pathlib import Path

import msgspec
import uvloop

from parti_common.clocks import lease_clock_ms
from parti_common.garbage import collect_regularly
from parti_common.logs import LogFormat, set_up_logs
from parti_gateway.access_log import AccessLog
from parti_gateway.limits import CLIENTS_MAX
from parti_gateway.links.network import Network
from parti_gateway.process import serve
from parti_sidecar.gateway.child import Launch
from parti_sidecar.gateway.tls_network import TlsNetwork
from parti_sidecar.process.log_output import LogOutput, log_output
from parti_sidecar.tls.reloading import Tls

NICENESS = 5  # the sidecar must get the processor first, to renew its lease
FILES_RESERVED = 64
GC_THRESHOLDS = (50_000, 20, 100)


def main() -> None:
    """Serve until the sidecar closes the control socket."""
    # A signal for the whole process group must not end the gateway before the sidecar's drain.
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    launch = msgspec.json.decode(sys.argv[1], type=Launch)
    context: dict[str, object] = {"member": launch.member_name, "process": "gateway"}
    output, access_log = log_output(), None
    set_up_logs(launch.log_format, launch.log_level, context=context, handler=output)
    if launch.has_access_log and sys.stderr is not None:
        write = (output or LogOutput(sys.stderr.fileno(), sys.stderr.encoding)).write_lines
        as_json = launch.log_format is LogFormat.JSON
        access_log = AccessLog(write, launch.member_name, as_json=as_json)
    os.nice(NICENESS)
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    sys.exit(0 if uvloop.run(_run(launch, access_log)) else 1)


async def _run(launch: Launch, access_log: AccessLog | None) -> bool:
    collect_regularly()
    tls = Tls(Path(launch.tls_dir)) if launch.tls_dir else None
    reloading = asyncio.create_task(tls.run()) if tls else None
    control, clients, *links = (socket.socket(fileno=file) for file in launch.files)
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0] % (1 << 32)  # unlimited is -1
    per_client = 2 if links else 1  # a member with a server also needs a connection to that
    clients_max = min(CLIENTS_MAX, (files - FILES_RESERVED) // per_client)
    try:
        sockets = control, clients, links[0] if links else None
        network = TlsNetwork(tls) if tls else Network()
        return await serve(
            launch.settings, network, lease_clock_ms, sockets, clients_max, access_log
        )
    finally:
        if reloading is not None:
            reloading.cancel()


if __name__ == "__main__":
    main()
