"""Checks of the optional features that a worker announces in `hello`."""

from parti_cli.check_worker.sidecar import Sidecar
from parti_cli.check_worker.verdicts import NotApplicableError, ViolationError
from parti_proto import app_pb2


async def prepare(sidecar: Sidecar) -> None:
    if not sidecar.hello.prepares:
        raise NotApplicableError("`hello` does not set `prepares`")
    partition, prepared = sidecar.unused_partition(), sidecar.stream.ledger.prepared
    sidecar.send(prepare=[app_pb2.Prepare(partition=partition)])
    await sidecar.expect(f"`prepared` of partition {partition}", lambda: partition in prepared)
    await sidecar.run(await sidecar.assign(partition))


async def memory(sidecar: Sidecar) -> None:
    """Pass the memory of one epoch to the next. The ledger checks that the pieces fit together."""
    if not sidecar.hello.memory_format:
        raise NotApplicableError("`hello` names no `memory_format`")
    old = await sidecar.assign()
    await sidecar.run(old)
    sidecar.send(revoke=[sidecar.revocation(old)])
    await sidecar.released(old)
    if not old.memory:
        await sidecar.catch_up()
        raise NotApplicableError("the worker left no memory")
    received, size = sum(len(piece.data) for piece in old.memory), old.memory[0].size_bytes
    if received < size:
        raise ViolationError(f"`released` of {old} came after {received} of {size} bytes of memory")
    new = sidecar.new_epoch(old.partition)
    sidecar.send(assign=[sidecar.assignment(new, memory_follows=True)])
    for piece in old.memory:
        piece.epoch = new.number
        sidecar.send(memory=piece)
    await sidecar.started(new)
    await sidecar.run(new)


async def health(sidecar: Sidecar) -> None:
    if not sidecar.hello.checks_health:
        raise NotApplicableError("`hello` does not set `checks_health`")
    ledger = sidecar.stream.ledger
    await sidecar.expect("the first `health`", lambda: ledger.health_reports)
    await sidecar.expect("`health` at each interval", lambda: ledger.health_reports > 1)
