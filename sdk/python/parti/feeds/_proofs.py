"""Positions that prove which record they name.

A broker that has lost its newest records gives their numbers to new ones, so a number alone would
skip those. The built-in sources therefore end each position with a proof, which they check against
the broker. A checkpoint keeps the proofs in a field of their own, because stored positions may lack
them. Handlers get positions without proofs, because applications store, compare
and parse them.
"""

import abc
import asyncio
import logging

from msgspec.structs import replace

from parti.feeds import _limits as limits
from parti.feeds._source import Source, SourceError
from parti_common.formats.checkpoints import Checkpoint

logger = logging.getLogger("parti.feeds")


class PositionLostError(SourceError):
    """Reading on could skip records. The partition stays stopped until a user sets its position."""


class ProvingSource(Source):
    """A source whose positions end in a proof."""

    proof_separator = "~"

    @abc.abstractmethod
    async def with_proof(self, partition: int, position: str) -> str:
        """Return a position with a proof. Raise PositionLostError if the broker has lost it."""

    async def flush(self, partition: int) -> None:
        """Make each idle `read` of a partition yield how far it has seen the log, and wait for it.

        A source needs this if its partitions share one log. Otherwise the next owner could not
        tell the expired records of other partitions from its own.
        """


def without_proof(source: Source, position: str) -> str:
    if not isinstance(source, ProvingSource):
        return position
    return position.partition(source.proof_separator)[0]


async def flush(source: Source, partition: int) -> None:
    """Call `flush` briefly. If it fails, the position is only older than it could be."""
    if isinstance(source, ProvingSource):
        try:
            async with asyncio.timeout(limits.FLUSH_S_MAX):
                await source.flush(partition)
        except Exception as error:  # noqa: BLE001 - any client error; the handover must go on
            logger.info(
                "feed %s: partition %d saves an older position: %r", source.name, partition, error
            )


async def proven(source: Source, partition: int, position: str) -> str:
    """Return a position with its proof, which one from a user or an older release lacks."""
    if not isinstance(source, ProvingSource) or not position or source.proof_separator in position:
        return position
    try:
        return await source.with_proof(partition, position)
    except SourceError:
        return position  # the reader gets the same error, and stores it with this position


async def check_proof(source: Source, partition: int, position: str) -> None:
    """Raise PositionLostError if the position has a proof that no longer holds."""
    if isinstance(source, ProvingSource) and source.proof_separator in position:
        await source.with_proof(partition, position)


def proofs_apart(source: Source, checkpoint: Checkpoint) -> Checkpoint:
    """Return a checkpoint as it is stored, with the proofs moved out of its positions."""
    whole = (checkpoint.position, *checkpoint.ahead)
    bare = tuple(without_proof(source, one) for one in whole)
    if bare == whole:
        return checkpoint
    proofs = tuple(one[len(begin) :] for one, begin in zip(whole, bare, strict=True))
    return replace(checkpoint, position=bare[0], ahead=bare[1:], proofs=proofs)


def proofs_joined(stored: Checkpoint) -> Checkpoint:
    """Reverse `proofs_apart`."""
    bare = (stored.position, *stored.ahead)
    if len(stored.proofs) != len(bare):
        return replace(stored, proofs=())
    whole = tuple(map(str.__add__, bare, stored.proofs))
    return replace(stored, position=whole[0], ahead=whole[1:], proofs=())
