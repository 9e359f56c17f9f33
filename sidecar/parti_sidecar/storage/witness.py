"""The witness: a small file beside the database that records a state known to be durable.

SQLite cannot distinguish a write-ahead log with a corrupt tail from an unfinished one, and silently
drops the tail. The witness lags behind the database, so a database that is older than the witness
at load has lost data.

Writes alternate between two slots, each with its own page, checksum and sync, so that a torn write
leaves the other slot's claim intact.
"""

import os
from pathlib import Path

from parti_sidecar.storage.base import CorruptState, Identity
from parti_sidecar.storage.files import StepHook, os_errors, sync_data, write_at, write_synced
from parti_sidecar.storage.limits import PAGE_BYTES
from parti_sidecar.storage.records import CLAIM_BYTES, Claim, LogState, decode_claim, encode_claim
from parti_sidecar.storage.recovery import claim_of

WITNESS_NAME = "witness"


def create_witness(path: Path, identity: Identity) -> None:
    """Create the witness file with an initial claim: this member id and an empty log."""
    claim = claim_of(identity, LogState(), sequence=0)
    write_synced(path, encode_claim(claim).ljust(2 * PAGE_BYTES, b"\0"))


class Witness:
    """The open witness file; `claim` is the newest readable claim."""

    def __init__(self, path: Path, step_hook: StepHook) -> None:
        self._step_hook = step_hook
        self.claim: Claim | None = None
        try:
            self._descriptor: int | None = os.open(path, os.O_RDWR)
        except FileNotFoundError:
            self._descriptor = None
            return
        with os_errors("reading the witness"):
            slots = [os.pread(self._descriptor, CLAIM_BYTES, at) for at in (0, PAGE_BYTES)]
        readable = [claim for claim in map(_decode, slots) if claim is not None]
        self.claim = max(readable, key=lambda claim: claim.sequence, default=None)

    def write(self, identity: Identity, state: LogState) -> None:
        """Record `state`, which must already be durable, in the older slot."""
        assert self._descriptor is not None, "written only after a load that requires it"
        assert self.claim is not None
        sequence = self.claim.sequence + 1
        claim = claim_of(identity, state, sequence)
        with os_errors("writing the witness"):
            self._step_hook("witness-write")
            write_at(self._descriptor, encode_claim(claim), sequence % 2 * PAGE_BYTES)
            self._step_hook("witness-written")
            sync_data(self._descriptor)
            self._step_hook("witness-synced")
        self.claim = claim

    def close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


def _decode(slot: bytes) -> Claim | None:
    try:
        return decode_claim(slot)
    # This slot was never written, or only partly, so the file's other slot is used.
    except CorruptState:
        return None
