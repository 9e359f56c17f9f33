"""Measure the gateway: `python -m tests.bench.gateway requests|streams|sockets|grpc` (Linux).

Clients enter at a member that only routes, so all traffic crosses a link with TLS. The gateway's
figures add up the gateway processes and the sidecars of both members. nginx has one worker, and
keeps its connections to the same server alive. For gRPC, two nginx processes in a row stand for the
two gateways, with the same TLS between them. The exit code is 1 if a target is missed. The
targets are for compiled modules: `make compiled`, then run it with `PYTHONPATH=build/compiled`.
"""

import argparse
import os
import statistics
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.gateway import gateway_flags
from parti_gateway import gateway
from tests.bench.usage import cpu_s, resident_mib
from tests.programs import program
from tests.support.clusters import wait_settled
from tests.support.nginx import running_nginx

IN_FLIGHT = 64
TIMES_NGINX_MAX = 2.5
IDLE_KB_MAX = 5.0
PORTS_MAX = 2_800  # a tenth of the ephemeral ports
TWO_HOPS, LOGGED = "two members, TLS", "the same with the access log"
LOG_COST_MAX = 1.15  # times the CPU without the access log
NGINX_CONFIG = """
keepalive_requests 1000000;
upstream a {{
  hash $uri consistent; server 127.0.0.1:{server}; keepalive 128; keepalive_requests 1000000;
}}
server {{
  listen 127.0.0.1:{port};
  location / {{
    proxy_pass http://a; proxy_http_version 1.1; proxy_set_header Connection "";
    proxy_set_header Host $host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
  }}
}}
"""
CALLS_IN_FLIGHT = 32
GRPC_TIMES_NGINX_MAX = 1.0
GRPC_CONFIG = """
keepalive_requests 100000000;
ssl_protocols TLSv1.3; ssl_certificate TLS/tls.crt; ssl_certificate_key TLS/tls.key;
grpc_ssl_protocols TLSv1.3;
upstream a {{
  hash $http_x_tenant consistent; server 127.0.0.1:{server};
  keepalive 128; keepalive_requests 100000000;
}}
server {{ listen 127.0.0.1:{port} LISTEN; location / {{ grpc_pass SCHEME://a; }} }}
"""


def processes(cluster: DevCluster, *members: str) -> list[int]:
    """Return the ids of these members' sidecars and gateway processes."""
    found = []
    for name in members:
        log = cluster.files.log(name, "sidecar").read_text()
        gateway = log.rpartition("gateway process started")[2].partition("pid=")[2].split()[0]
        found += [cluster.member(name).sidecar.pid, int(gateway)]
    return found


def add_router(cluster: DevCluster, *flags: str) -> str:
    """Add a member that owns nothing, and return its name."""
    name = cluster.add(sidecar_arguments=["--role", "router", *flags])
    cluster.kill(name, Part.WORKER)
    wait_settled(cluster)
    return name


def requests(cluster: DevCluster, folder: Path, rounds: int, seconds: float) -> bool:
    """Print the CPU time per request of each way; return whether the target is met."""

    def microseconds(address: str, pids: list[int]) -> float:
        before = cpu_s(pids)
        command = [program("gateway_go"), "requests", address, str(IN_FLIGHT), str(seconds)]
        count = int(subprocess.check_output(command, timeout=seconds + 60))
        return (cpu_s(pids) - before) / count * 1e6

    logging = add_router(cluster, "--gateway-access-log")
    with running_nginx(folder, NGINX_CONFIG, cluster.member("m1").worker_port) as (front, pid):
        ways = {
            "nginx": (front, [pid]),
            "own key": (cluster.addresses("m1").gateway, processes(cluster, "m1")),
            TWO_HOPS: (cluster.addresses("m2").gateway, processes(cluster, "m1", "m2")),
            LOGGED: (cluster.addresses(logging).gateway, processes(cluster, "m1", logging)),
        }
        runs = [{name: microseconds(*way) for name, way in ways.items()} for _ in range(rounds)]
    print(f"| {IN_FLIGHT} in flight | CPU µs per request | Times nginx |\n|---|---|---|")

    def times(name: str, other: str = "nginx") -> float:
        return statistics.median(run[name] / run[other] for run in runs)

    for name in ways:
        print(
            f"| {name} | {statistics.median(run[name] for run in runs):.0f} | {times(name):.2f} |"
        )
    with cluster.files.log(logging, "sidecar").open("rb") as log:
        lines = sum(b"status=200" in line for line in log)
    print(f"The access log adds {times(LOGGED, TWO_HOPS) - 1:.0%}, and has {lines:,} lines")
    return times(TWO_HOPS) <= TIMES_NGINX_MAX and times(LOGGED, TWO_HOPS) <= LOG_COST_MAX


def grpc_calls(cluster: DevCluster, folder: Path, rounds: int, seconds: float) -> bool:
    """Print the CPU time per unary call over two hops; return whether the target is met."""

    def microseconds(address: str, pids: list[int], in_flight: int) -> float:
        before = cpu_s(pids)
        command = [program("interop_go"), address, "load", str(in_flight), str(seconds)]
        count = int(subprocess.check_output(command, timeout=seconds + 60))
        return (cpu_s(pids) - before) / count * 1e6

    state = cluster.files.load()
    config = GRPC_CONFIG.replace("TLS/", f"{state.tls_dir(state.members['m1'])}/")
    near = config.replace("LISTEN", "http2").replace("SCHEME", "grpcs")
    far = config.replace("LISTEN", "ssl http2").replace("SCHEME", "grpc")
    with (
        running_nginx(folder / "far", far, cluster.member("m1").worker_port) as (behind, far_pid),
        running_nginx(folder / "near", near, int(behind.rpartition(":")[2])) as (front, near_pid),
    ):
        ways = [
            (front, [near_pid, far_pid]),
            (cluster.addresses("m2").gateway, processes(cluster, "m1", "m2")),
        ]
        print("| In flight | nginx, CPU µs per call | Gateway | Times nginx |\n|---|---|---|---|")
        for in_flight in (1, CALLS_IN_FLIGHT):
            runs = [[microseconds(*way, in_flight) for way in ways] for _ in range(rounds)]
            nginx, own = map(statistics.median, zip(*runs, strict=True))
            times = statistics.median(second / first for first, second in runs)
            print(f"| {in_flight} | {nginx:.0f} | {own:.0f} | {times:.2f} |")
    return times <= GRPC_TIMES_NGINX_MAX


def streams(cluster: DevCluster, seconds: float) -> bool:
    """Print the rate of short event streams; return whether they leave most ports free."""

    def ports_in_use() -> int:
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        return sum(row[2].endswith(server) for row in rows)

    server, address = f":{cluster.member('m1').worker_port:04X}", cluster.addresses("m2").gateway
    command = [program("gateway_go"), "streams", address, str(IN_FLIGHT), str(seconds / 6)]
    counts, ports = [], 0
    for _ in range(6):
        counts.append(int(subprocess.check_output(command, timeout=seconds + 60)))
        ports = max(ports, ports_in_use())
    rates = ", ".join(f"{6 * count / seconds:,.0f}" for count in counts)
    print(f"{sum(counts):,} streams in {seconds:g} s; per second, in six parts: {rates}")
    print(f"At most {ports:,} ports were in use for the server after a part, including TIME_WAIT")
    return ports <= PORTS_MAX


def sockets(cluster: DevCluster, count: int, busy: int, seconds: float) -> bool:
    """Print the cost of WebSockets; return whether they are small and change no epoch."""
    pids, epochs = processes(cluster, "m1", "m2"), [row.epoch for row in cluster.partitions("m1")]
    before_kb, address = 1024 * sum(map(resident_mib, pids)), cluster.addresses("m2").gateway
    command = [program("gateway_go"), "sockets", address, str(count), str(busy), str(seconds)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as load:
        assert load.stdout.readline() == b"open\n", "not all WebSockets opened"
        idle_kb, before_s = (1024 * sum(map(resident_mib, pids)) - before_kb) / count, cpu_s(pids)
        printed, _ = load.communicate(b"\n", timeout=seconds + 120)
    assert not load.returncode, "a WebSocket was closed"
    messages = int(printed) + count
    after = [row.epoch for row in cluster.partitions("m1")]
    changed = sum(old != new for old, new in zip(epochs, after, strict=True))
    print(f"{count:,} open WebSockets: {idle_kb:.1f} KB each while idle, without the kernel's part")
    print(
        f"{busy:,} of them busy for {seconds:g} s: {messages:,} echoes at "
        f"{(cpu_s(pids) - before_s) / messages * 1e6:.0f} µs of CPU each, {changed} epochs changed"
    )
    return idle_kb <= IDLE_KB_MAX and not changed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=["requests", "streams", "sockets", "grpc"])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument(
        "--seconds", type=float, help="default: 2 per round, 60 for streams, 20 for sockets"
    )
    parser.add_argument("--open", type=int, default=10_000)
    parser.add_argument("--busy", type=int, default=4_000)
    given = parser.parse_args()
    server = [str(program("interop_go" if given.part == "grpc" else "gateway_go")), "serve"]
    flags = gateway_flags(["/docs/{key}"])
    if given.part == "grpc":
        flags = [*gateway_flags(["/,header=x-tenant"]), "--gateway-protocol", "grpc"]
    with TemporaryDirectory(prefix="parti-bench-") as name, DevCluster(Path(name) / "c") as cluster:
        cluster.up(1, worker=server, sidecar_arguments=flags, tls=True)
        add_router(cluster)
        if given.part == "requests":
            is_met = requests(cluster, Path(name), given.rounds, given.seconds or 2)
        elif given.part == "streams":
            is_met = streams(cluster, given.seconds or 60)
        elif given.part == "grpc":
            is_met = grpc_calls(cluster, Path(name), given.rounds, given.seconds or 2)
        else:
            is_met = sockets(cluster, given.open, given.busy, given.seconds or 20)
    build = "plain" if gateway.__file__.endswith(".py") else "compiled"
    print(f"Load average: {os.getloadavg()[0]:.1f}; the gateway is {build}")
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
