"""Checks of the worker's stream and process: reconnecting, SIGTERM and replacement."""

import signal
from typing import Final

from parti_cli.check_worker.checks.leases import held_messages
from parti_cli.check_worker.sidecar import START_S_MIN, Sidecar
from parti_cli.check_worker.transcript import SIDECAR
from parti_cli.check_worker.verdicts import ViolationError
from parti_proto import errors_pb2

_DOWN_S: Final = 0.2
_LATE_S_MAX: Final = 3.0
_EXIT_WATCH_S: Final = 1.0


async def reconnect(sidecar: Sidecar) -> None:
    """Break a stream that has unanswered messages. The ledger reports their results on the next."""
    old, _ = await held_messages(sidecar)
    sidecar.end_stream()
    await sidecar.welcome()
    await sidecar.run(await sidecar.assign(old.partition))


async def clean_end(sidecar: Sidecar) -> None:
    """End the stream without an error, which some libraries report by another event."""
    await sidecar.assign()
    sidecar.end_stream(errors_pb2.REASON_OK)
    await sidecar.welcome()


async def restart(sidecar: Sidecar) -> None:
    async with sidecar.listener.closed():
        sidecar.transcript.note(SIDECAR, "(closes its port)")
        sidecar.end_stream()
        sidecar.arrivals.clear()
        await sidecar.watch(_DOWN_S)
    sidecar.transcript.note(SIDECAR, "(opens its port)")
    await sidecar.welcome()
    await sidecar.run(await sidecar.assign())


async def late_sidecar(sidecar: Sidecar) -> None:
    """Open the port only after the time that the first process needed to attach."""
    await sidecar.stop_worker()
    async with sidecar.listener.closed():
        sidecar.transcript.note(SIDECAR, "(closes its port)")
        await sidecar.start_worker()
        await sidecar.watch(min(sidecar.start_s + _DOWN_S, _LATE_S_MAX))
    sidecar.transcript.note(SIDECAR, "(opens its port)")
    await sidecar.welcome(max(START_S_MIN, sidecar.options.timeout_s))


async def sigterm(sidecar: Sidecar) -> str | None:
    """Return a note if the command is a wrapper that does not pass the signal on."""
    epoch, ledger, note = await sidecar.assign(), sidecar.stream.ledger, None
    await sidecar.run(epoch)
    sidecar.transcript.note(SIDECAR, "(sends SIGTERM)")
    sidecar.program.terminate()
    await sidecar.expect(
        "`closing`", lambda: ledger.is_closing or sidecar.program.exit_code is not None
    )
    if not ledger.is_closing and sidecar.program.signal_group(signal.SIGTERM):
        note = "COMMAND did not pass SIGTERM on to the worker: in a pod, start the worker itself"
    await sidecar.expect("`closing`", lambda: ledger.is_closing)
    held = [each for each in ledger.epochs.values() if each.is_held]
    await sidecar.watch(0.05, lambda: sidecar.stream.has_ended)
    sidecar.send(revoke=[sidecar.revocation(each) for each in held])
    await sidecar.released(*held)
    sidecar.end_stream(errors_pb2.REASON_DRAINING, "drained")
    await sidecar.watch(_EXIT_WATCH_S, lambda: _has_exited_or_returned(sidecar))
    if sidecar.arrivals:
        raise ViolationError(
            "the worker attached again after it had handed over its partitions",
            "It gets new partitions, and is then killed with them.",
        )
    return note


async def replacement(sidecar: Sidecar) -> None:
    await sidecar.assign()
    sidecar.end_stream(errors_pb2.REASON_CONFLICT, "replaced by another worker")
    await sidecar.expect("the worker's exit", lambda: _has_exited_or_returned(sidecar))
    if sidecar.arrivals:
        raise ViolationError("the worker attached again after `closed` with CONFLICT")


def _has_exited_or_returned(sidecar: Sidecar) -> bool:
    return sidecar.program.exit_code is not None or bool(sidecar.arrivals)
