"""Requests that a service mesh's proxy forwards from loopback do not count as local."""

import asyncio
import fcntl
import json
import socket
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from parti_server.http.local_callers import is_relayed

POD = "192.0.2.10"
PORT = 5103
_SIOCSIFFLAGS, _SIOCSIFADDR, _IFF_UP = 0x8914, 0x8916, 1
_PUT = b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx"
EXPECTED = {
    f"127.0.0.6 {POD}": 403,  # Istio
    f"127.0.0.1 {POD}": 403,
    "127.0.0.6 127.0.0.1": 403,
    "127.0.0.1 127.0.0.1": 200,  # like the application, or kubectl port-forward
}


@pytest.mark.parametrize(
    ("peer", "destination", "relayed"),
    [
        ("127.0.0.1", POD, True),
        ("::1", "2001:db8::1", True),
        ("::ffff:127.0.0.1", f"::ffff:{POD}", True),
        ("::ffff:127.0.0.6", "::ffff:127.0.0.1", True),
        ("::ffff:127.0.0.1", "::ffff:127.0.0.1", False),
        ("::1", "::1", False),
    ],
)
def test_both_ends_of_a_local_connection_are_loopback(
    peer: str, destination: str, *, relayed: bool
) -> None:
    assert is_relayed(peer, destination) is relayed


@pytest.mark.process
@pytest.mark.external  # needs a network namespace
def test_a_put_through_a_relay_is_forbidden(tmp_path: Path) -> None:
    command = ["unshare", "-rn", sys.executable, "-m", __name__, str(tmp_path)]
    output = subprocess.check_output(command, cwd=Path(__file__).parents[3], timeout=100)
    assert json.loads(output) == EXPECTED


def _set_up_pod_network() -> None:
    """Bring up loopback in the new namespace and add the pod's address to it."""
    with socket.socket() as handle:
        fcntl.ioctl(handle, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
        address = struct.pack("16sH2x4s16x", b"lo:1", socket.AF_INET, socket.inet_aton(POD))
        fcntl.ioctl(handle, _SIOCSIFADDR, address)


async def _put_through_relay(source: str, destination: str) -> int:
    """Return the status of a PUT that a relay at the pod's address forwards from `source`."""

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        replies, requests = await asyncio.open_connection(destination, PORT, local_addr=(source, 0))
        requests.write(await reader.readexactly(len(_PUT)))
        writer.write(await replies.readline())
        requests.close()
        writer.close()

    async with await asyncio.start_server(relay, POD, 0) as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        writer.write(_PUT)
        status = int((await reader.readline()).split()[1])
        writer.close()
    return status


async def _statuses(data: Path) -> dict[str, int]:
    """Start a sidecar, and return the status for each source and destination of the relay."""
    flags = ["--data-dir", str(data), "--bootstrap", "--http-address", f"0.0.0.0:{PORT}"]
    flags += ["--bootstrap-listen-ms", "0"]
    sidecar = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "parti_sidecar.main", *flags, stdout=sys.stderr
    )
    try:
        while not (data / "addresses.json").exists():  # noqa: ASYNC110 - a file has no event
            await asyncio.sleep(0.05)
        return {route: await _put_through_relay(*route.split()) for route in EXPECTED}
    finally:
        sidecar.kill()
        await sidecar.wait()


if __name__ == "__main__":
    _set_up_pod_network()
    sys.stdout.write(json.dumps(asyncio.run(asyncio.wait_for(_statuses(Path(sys.argv[1])), 80))))
