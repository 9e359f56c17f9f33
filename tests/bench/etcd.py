"""The peer of part (h): a three-member etcd, driven by etcd's own benchmark."""

import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.bench.stats import Load
from tests.programs import program

MEMBERS = 3
START_S = 20.0
RUN_S = 120.0
TRIAL_CALLS = 500  # with fewer calls, etcd's benchmark prints no percentiles
KEYS, KEY_BYTES, VALUE_BYTES = 10_000, 12, 64
_FIGURES = {
    "per_second": re.compile(r"Requests/sec:\s*([\d.]+)"),
    "p50": re.compile(r"50% in ([\d.]+) secs"),
    "p99": re.compile(r"99% in ([\d.]+) secs"),
}


@contextmanager
def etcd_cluster() -> Iterator[str]:
    """Start three durable etcd members on loopback and yield their client addresses."""
    for name in ("etcd", "etcd-benchmark"):
        program(name)  # build first, so that it does not count against the startup timeout
    ports = free_ports(2 * MEMBERS)
    clients, peers = ports[:MEMBERS], ports[MEMBERS:]
    group = ",".join(f"m{n}=http://127.0.0.1:{port}" for n, port in enumerate(peers))
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="parti-bench-")))
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            process = _start(f"m{number}", client, peer, group, scratch)
            stack.callback(process.wait)
            stack.callback(process.kill)
        endpoints = ",".join(f"127.0.0.1:{port}" for port in clients)
        _await_leader(endpoints)
        yield endpoints


def _start(name: str, client: int, peer: int, group: str, scratch: Path) -> subprocess.Popen[bytes]:
    client_url, peer_url = f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
    arguments = {
        "name": name,
        "data-dir": str(scratch / name),
        "listen-client-urls": client_url,
        "advertise-client-urls": client_url,
        "listen-peer-urls": peer_url,
        "initial-advertise-peer-urls": peer_url,
        "initial-cluster": group,
        "log-level": "error",
    }
    command = [str(program("etcd")), *(f"--{flag}={value}" for flag, value in arguments.items())]
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def _await_leader(endpoints: str) -> None:
    deadline = time.monotonic() + START_S
    while time.monotonic() < deadline:
        try:
            _run(endpoints, 1, "put", TRIAL_CALLS)
        except subprocess.SubprocessError, AssertionError:
            time.sleep(0.2)
        else:
            return
    raise TimeoutError(f"etcd has no leader within {START_S:.0f} s")


def measure(endpoints: str, kind: str, callers: int, seconds: float) -> Load:
    """Measure `put` or `get` with `callers` clients and connections, for about `seconds`."""
    few = max(TRIAL_CALLS, 20 * callers)
    trial = _run(endpoints, callers, kind, few)
    enough = int(trial.per_second * seconds)
    return trial if enough <= few else _run(endpoints, callers, kind, enough)


def _run(endpoints: str, callers: int, kind: str, total: int) -> Load:
    what = (
        ["put", f"--key-size={KEY_BYTES}", f"--val-size={VALUE_BYTES}", f"--key-space-size={KEYS}"]
        if kind == "put"
        else ["range", "key", "--consistency=l"]
    )
    command = [
        str(program("etcd-benchmark")),
        f"--endpoints={endpoints}",
        "--target-leader",
        f"--conns={callers}",
        f"--clients={callers}",
        *what,
        f"--total={total}",
    ]
    output = subprocess.run(command, capture_output=True, text=True, timeout=RUN_S, check=True)
    text = output.stdout + output.stderr
    assert "Error distribution" not in text, f"calls to etcd failed: {text[-500:]}"
    found = {name: pattern.search(text) for name, pattern in _FIGURES.items()}
    assert all(found.values()), f"etcd's benchmark printed: {text[-500:]}"
    per_second, p50_s, p99_s = (float(match[1]) for match in found.values() if match)
    return Load(per_second, p50_s * 1000, p99_s * 1000)


def free_ports(count: int) -> list[int]:
    """Return `count` distinct ports that are currently free."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for each in sockets:
            each.bind(("127.0.0.1", 0))
        return [each.getsockname()[1] for each in sockets]
