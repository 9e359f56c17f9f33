"""Wherever a socket is handed to the event loop, no descriptor is closed twice or left open.

Each place meets each fault in every loop iteration, from its start until its connection works.
"""

import asyncio
import secrets
import socket
import sys
from contextlib import AsyncExitStack, suppress
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import pytest
import uvloop

from parti_common.net.addresses import split_address
from parti_common.net.grpc_transport import listen_for_streams
from parti_common.net.listening_sockets import stop_listening
from parti_common.streams import sockets
from parti_http1_client import dialling as http1
from parti_sidecar.gateway import child
from parti_sidecar.peer_api import dialling as members
from parti_sidecar.tls.grpc_proxy import _ClientRelay
from parti_sidecar.tls.listener import TlsListener
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import ListenerStats
from tests.parti_common.net.descriptors import Descriptors, Peer
from tests.support.certificates import CLUSTER, authority, folder
from tests.support.layout import ROOT, SOURCE_FOLDERS
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs the inodes of sockets")

HOST = "127.0.0.1"
STEPS_MAX = 200
ON_BOTH_LOOPS = pytest.mark.parametrize("run", [uvloop.run, asyncio.run], ids=["uvloop", "asyncio"])


class Greeter(asyncio.Protocol):
    """Writes as soon as it is connected, as parti's protocols do."""

    def connection_made(self, transport):
        transport.write(b"hello")


# Each place gets the parts of a trial, and returns once its connection is under way.


async def frame_stream(trial):
    await sockets.dial(HOST, trial.peer.listen(), trial.make)


async def frame_stream_with_tls(trial):
    credentials = trial.tls.credentials
    port = trial.peer.listen(context=credentials.server)
    await sockets.dial(HOST, port, trial.make, context=credentials.client, name=CLUSTER)


async def unix_stream(trial):
    trial.peer.listen(trial.path)
    await asyncio.sleep(0)  # the peer can refuse here
    await sockets.dial_unix(trial.path, trial.make)


async def abstract_stream(trial):
    trial.peer.listen(f"\0{trial.path}")
    await asyncio.sleep(0)
    await sockets.dial_abstract(trial.path, trial.make)


async def member(trial):
    await members._dial(f"{HOST}:{trial.peer.listen()}", None, 60, 0, trial.make)


async def member_with_tls(trial):
    port = trial.peer.listen(context=trial.tls.credentials.server)
    await members._dial(f"{HOST}:{port}", trial.tls.credentials, 60, 0, trial.make)


async def application(trial):
    await http1.dial(http1.Endpoint(HOST, trial.peer.listen()), trial.make)


async def unix_application(trial):
    trial.peer.listen(trial.path)
    await asyncio.sleep(0)
    await http1.dial(http1.Endpoint(socket=trial.path), trial.make)


async def grpc_proxy(trial):
    trial.peer.listen(trial.path)
    await asyncio.sleep(0)
    relay = _ClientRelay(trial.path, secrets.token_hex(8), {})
    relay.transport = SimpleNamespace(
        **dict.fromkeys(("pause_reading", "resume_reading", "abort", "is_closing"), lambda: True)
    )
    relay.data_received(b"hello")
    await relay._connect()


async def gateway_process(trial):
    def start(*_arguments, pass_fds, **_options):
        trial.make()  # fails if the trial says so
        trial.peer._connection = socket.fromfd(pass_fds[0], socket.AF_UNIX, socket.SOCK_STREAM)
        trial.peer._prepare()
        return SimpleNamespace(pid=0)

    trial.patch.setattr(child, "subprocess", SimpleNamespace(Popen=start, DEVNULL=None))
    trial.patch.setattr(child.Child, "connection_made", Greeter.connection_made)
    await child.Child(print).start(child.Launch(*[None] * 6), [])


async def server(trial):
    listening, address = await listen_for_streams(f"{HOST}:0", trial.make)
    trial.stack.push_async_callback(stop_listening, listening)
    trial.peer.dial(split_address(address))


async def tls_listener(trial, *, encrypts=True):
    listening = socket.create_server((HOST, 0))
    listener = TlsListener(listening, trial.tls, ListenerStats(), lambda _: trial.make())
    trial.stack.push_async_callback(listener.stop)
    context = trial.tls.credentials.client if encrypts else None
    trial.peer.dial(listening.getsockname(), context, CLUSTER)


async def tls_listener_with_plaintext(trial):
    await tls_listener(trial, encrypts=False)


DIALS = [
    *(frame_stream, frame_stream_with_tls, unix_stream, abstract_stream, member, member_with_tls),
    *(application, unix_application, gateway_process),
]
PLACES = [*DIALS, grpc_proxy, server, tls_listener, tls_listener_with_plaintext]


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    return Tls(folder(tmp_path_factory.mktemp("tls"), authority(), mode="accept"))


async def is_served(place, tls, fault, steps, make=Greeter):
    """Cause a fault after so many iterations; return whether the peer had been greeted by then."""
    with pytest.MonkeyPatch.context() as patch, TemporaryDirectory() as directory:
        descriptors, peer = Descriptors(patch), Peer()
        async with AsyncExitStack() as stack:
            path = f"{directory}/socket"
            trial = SimpleNamespace(
                peer=peer, tls=tls, make=make, path=path, patch=patch, stack=stack
            )
            task = asyncio.create_task(place(trial))
            for _ in range(steps):
                await asyncio.sleep(0)
                peer.advance()
            served = task.done() and peer.received == b"hello"
            if fault == "cancellation":
                task.cancel()
            else:
                peer.close(resets=fault == "reset")
                for _ in range(STEPS_MAX):  # a listener meets the fault before it is stopped
                    await asyncio.sleep(0)
            with suppress(OSError, asyncio.CancelledError):
                await task
        peer.close()
        await until(lambda: not descriptors.leaked(), f"no leak after {steps} steps")
        assert not descriptors.closed_twice(), f"after {steps} steps"
    return served


async def warm_up():
    """Let libuv open the spare descriptor that it keeps from its first stream on."""
    (await asyncio.get_running_loop().create_server(Greeter, HOST, 0)).close()


@pytest.mark.slow_cases
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("fault", ["reset", "refusal", "cancellation"])
@ON_BOTH_LOOPS
def test_no_fault_at_any_step_closes_a_descriptor_twice_or_leaks_it(run, fault, place, tls):
    async def main():
        await warm_up()
        for steps in range(1, STEPS_MAX):
            if await is_served(place, tls, fault, steps):
                return
        pytest.fail("the connection never worked")

    run(main())


@pytest.mark.parametrize("place", [each for each in DIALS if each is not unix_stream])
@ON_BOTH_LOOPS
def test_a_socket_is_closed_if_its_user_cannot_be_created(run, place, tls):
    def fail():
        raise OSError("no memory")

    async def main():
        await warm_up()
        assert not await is_served(place, tls, "refusal", STEPS_MAX, fail)

    run(main())


def test_no_other_module_hands_a_socket_to_the_loop():
    handing = {
        "/".join(path.parts[-2:])
        for source in SOURCE_FOLDERS
        for path in (ROOT / source).glob("parti*/**/*.py")
        if any(call in path.read_text() for call in ("sock=", "connect_accepted_socket"))
    }
    assert handing == {"net/handover.py", "tls/listener.py"}
