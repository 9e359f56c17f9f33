"""The faults and scenarios of the table. The holder is at m2, and its successor at m1.

They stay outside the conditions of G1 in three ways:

- A fault comes while the holder is inside its work, and not between a check and the work's start.
- The server behind the gateway or the entity host is never frozen.
- The command of `parti lock` stays inside its work until `parti lock` has exited.
"""

import asyncio
import contextlib
import functools
import os
import signal
from collections.abc import Callable
from dataclasses import dataclass

import parti
from parti_cli.dev.cluster import Part
from parti_cli.dev.gateway import gateway_flags
from parti_cli.dev.launching import application_environment
from parti_cli.dev.processes import is_running, spawn
from parti_cli.dev.settings import sidecar_flags
from parti_proto import app_pb2
from tests.feeds.servers import running
from tests.parti_host.application import call
from tests.process.gateway.harness import GatewayHarness
from tests.process.holders.judge import late_notes, read_notes
from tests.process.holders.programs import LOCK_UNITS
from tests.released.programs import TODAY
from tests.support.waiting import eventually

FAULTS = ("frozen holder", "frozen sidecar", "restarted sidecar")
LEASE_S = 3
SETTINGS = ("worker_silence_ms=3s", "worker_grace_ms=500", "move_patience_ms=100")
MISTAKE_S = 0.5  # time for a holder to make its mistake; a slow machine can only miss one
WAIT_S = 90
BACKLOG = 5


@dataclass(frozen=True)
class Holder:
    """`command()` lacks the folder of the notes. `way` says how work reaches the holder."""

    command: Callable[[], list[str]]
    way: str  # messages, records, entities, gateway, lock, or command for `parti lock`
    at_once: int = 1
    queues_again: bool = False  # after its session has expired in a lock's queue

    @property
    def is_lock(self):
        return self.way in {"lock", "command"}


class Scene(GatewayHarness):
    """A cluster of two members, of which m1 is the only voter."""

    def __init__(self, folder, holder, fault):
        super().__init__(folder)
        self.holder, self.fault, self.frozen_pid = holder, fault, 0
        (self.notes / "notes").touch()

    async def wait_spread(self, _members, _partitions):
        await self.wait_settled()  # one partition cannot be spread

    def hold(self, member):
        (self.notes / f"hold-{member}").touch()

    def let_go(self, member):
        (self.notes / f"hold-{member}").unlink()

    def names(self, what, member=None):
        notes = read_notes(self.notes)
        return [each.name for each in notes if each.what == what and member in {None, each.member}]

    async def until(self, condition, what):
        await eventually(condition, what, WAIT_S)

    def start_holder(self, member):
        process = spawn(
            [*self.holder.command(), str(self.notes)],
            log=self.cluster.files.log(member, "holder"),
            environment=application_environment(self.cluster.member(member)),
        )
        self._stack.push_async_callback(asyncio.to_thread, self.end, process)
        return process

    async def inject(self, holder_pid):
        """Freeze one process without its children, or kill the sidecar."""
        if self.fault == "restarted sidecar":
            await self.kill("m2", part=Part.SIDECAR)
        else:
            sidecar_pid = self.cluster.member("m2").sidecar.pid
            self.frozen_pid = holder_pid if self.fault == "frozen holder" else sidecar_pid
            os.kill(self.frozen_pid, signal.SIGSTOP)

    async def heal(self):
        if self.fault == "restarted sidecar":
            await asyncio.to_thread(self.cluster.start, ["m2"])
            await asyncio.to_thread(self.cluster.wait_ready, ["m2"], timeout_s=WAIT_S)
        else:
            with contextlib.suppress(ProcessLookupError):  # the sidecar replaces its gateway
                os.kill(self.frozen_pid, signal.SIGCONT)

    async def let_go_and_heal(self):
        """End the holder's running work, and give it time for a mistake before and after."""
        self.let_go("m2")
        await asyncio.sleep(MISTAKE_S)
        await self.heal()
        await asyncio.sleep(MISTAKE_S)


@contextlib.asynccontextmanager
async def scene_of(folder, holder, fault):
    """Start the cluster, and judge the notes at the end."""
    # A lock's fault shall end no member's lease, but a restarted sidecar has to wait for its own.
    lease_s = 60 if holder.is_lock and fault != "restarted sidecar" else LEASE_S
    scene = Scene(folder, holder, fault)
    flags = sidecar_flags([*SETTINGS, f"lease_ttl_ms={lease_s}s"])
    scene.command = [*holder.command(), str(scene.notes)]
    if holder.is_lock:
        scene.command = TODAY.with_sdk("tests.process.worker", str(scene.notes))
    elif holder.way == "records":
        scene.nats = scene._stack.enter_context(running("nats", folder))
        scene.command.append(scene.nats.address)
    elif holder.way == "entities":
        scene.cluster.up = functools.partial(scene.cluster.up, entity_store="sqlite")
    elif holder.way == "gateway":
        flags += gateway_flags(["/docs/{key}"]) + sidecar_flags(["gateway_requests_max=1"])
    try:
        await scene.open(2, flags, partitions=1)
        yield scene
        late = late_notes(read_notes(scene.notes))
        assert not late, f"after the next holder had begun: {late}"
    except BaseException as error:
        error.add_note(f"{scene.logs()}\n--- notes\n{(scene.notes / 'notes').read_text()}")
        raise
    finally:
        await scene.close()


async def deliver(scene, client, name):
    """Have a unit of work done through m1, and repeat the request until it has succeeded."""

    async def succeeds():
        if scene.holder.way == "gateway":
            return (await scene.ask("m1", "/docs/a", headers=f"x-name: {name}\r\n")).status == 200
        if scene.holder.way == "entities":
            url = f"http://{scene.cluster.addresses('m1').http}"
            return (await call(url, "Log.add", "a", name, id=name, timeout_ms=60_000)).status == 200
        with contextlib.suppress(parti.UnknownOutcome, parti.NotExecuted):
            return await client.send(partition=0, payload=name, timeout=WAIT_S)

    await scene.until(succeeds, f"{name} is answered")


async def queue_backlog(scene, client, tasks, names):
    if scene.holder.way == "records":
        await scene.nats.call("STREAM.CREATE", "S", {"name": "S", "subjects": ["S.>"]})
        await scene.nats.publish("S.one", *names)
        await client.items("set").add("one")
    else:
        for name in names:
            tasks.create_task(deliver(scene, client, name))
    await scene.until(lambda: len(scene.names("begin", "m2")) >= scene.holder.at_once, "m2 works")
    await asyncio.sleep(MISTAKE_S)  # the rest reaches the holder


async def lose_partition(scene, *, moving):
    """The owner of the only partition meets the fault while it has a backlog."""
    names = [str(number) for number in range(scene.holder.at_once + BACKLOG)]
    if not await scene.owned("m2", "m1"):
        await scene.move(0, "m2", asked="m1")
    await scene.wait_owner(0, "m2", "m1")
    scene.hold("m2")
    async with (
        parti.Client(scene.cluster.addresses("m1").app) as client,
        asyncio.TaskGroup() as tasks,
    ):
        await queue_backlog(scene, client, tasks, names)
        if moving:
            await scene.move(0, "m1", asked="m1")
            await scene.wait_phase(0, app_pb2.PHASE_REVOKING, "m2")
        member = scene.cluster.member("m2")
        is_gateway = scene.holder.way == "gateway"
        await scene.inject(
            scene.gateway_pid("m2") if is_gateway else (member.host or member.worker).pid
        )
        await scene.until(lambda: len({n.token for n in begun(scene)}) > 1, "a successor works")
        await scene.let_go_and_heal()
    await scene.until(lambda: set(scene.names("end")) >= set(names), "the backlog is served")


def begun(scene):
    return [note for note in read_notes(scene.notes) if note.what == "begin"]


async def lose_lock(scene):
    """The holder of a lock meets the fault in the first of its units of work."""
    scene.hold("m2")
    holder = scene.start_holder("m2")
    await scene.until(lambda: scene.names("begin", "m2"), "m2 works")
    await scene.inject(holder.pid)
    scene.start_holder("m1")
    await scene.until(lambda: len(scene.names("end", "m1")) == LOCK_UNITS, "the successor ends")
    if scene.holder.way == "command":
        await scene.heal()
        await scene.until(lambda: not is_running(holder), "parti lock exits")
        scene.let_go("m2")
        await asyncio.sleep(MISTAKE_S)
    else:
        await scene.let_go_and_heal()
        await scene.until(lambda: not is_running(holder), "the former holder exits")


async def lose_turn(scene):
    """A waiter meets the fault. Its turn comes and expires, and the next waiter gets the lock."""
    scene.hold("m1")
    async with parti.Client(scene.cluster.addresses("m1").app) as client:
        async with client.elect("lock", ttl=3600) as first:
            waiter = scene.start_holder("m2")

            async def waits():
                return (await first.leader()).waiting

            await scene.until(waits, "m2 waits")
            await asyncio.sleep(MISTAKE_S)  # its long poll begins
            await scene.inject(waiter.pid)
        scene.start_holder("m1")
    await scene.until(lambda: scene.names("begin", "m1"), "m1 works")
    await scene.heal()
    await asyncio.sleep(MISTAKE_S)
    scene.let_go("m1")
    await scene.until(lambda: len(scene.names("end", "m1")) == LOCK_UNITS, "m1 ends")
    await scene.until(lambda: not is_running(waiter), "the waiter exits")
    done = len(scene.names("end", "m2"))
    assert done == (LOCK_UNITS if scene.holder.queues_again else 0), f"the waiter did {done} units"
