"""Read and write through a member's access to the store."""

from collections.abc import Hashable

from parti_kv.txn import Answers
from parti_shard.ids import MemberId
from tests.parti_kv.kv_commands import Item, writes
from tests.parti_shard.member_harness import Harness


def write(
    harness: Harness,
    at: MemberId,
    tag: Hashable,
    *items: Item,
    session: int = 0,
    seqs: tuple[int, ...] = (),
    timeout_ms: int = 5_000,
) -> None:
    batch = writes(*items, session=session, seqs=seqs)
    harness.up(at).kv.write(tag, batch, harness.clock(at), timeout_ms)
    harness.poll(harness.nodes[at])


def outcome(harness: Harness, at: MemberId, tag: Hashable) -> object:
    """Return the value or failure that a member reported for a request; None if pending."""
    effects = harness.nodes[at].effects
    reported = [value for each, value in effects.applied if each == tag]
    reported += [failure for each, failure in effects.failed if each == tag]
    reported += [index for each, index in effects.reads if each == tag]
    assert len(reported) <= 1, reported
    return reported[0] if reported else None


def answers(harness: Harness, at: MemberId, tag: Hashable) -> Answers:
    harness.wait(lambda: outcome(harness, at, tag) is not None)
    found = outcome(harness, at, tag)
    assert isinstance(found, Answers), found
    return found


def read(harness: Harness, at: MemberId, tag: Hashable, timeout_ms: int = 5_000) -> None:
    harness.up(at).kv.read(tag, harness.clock(at), timeout_ms)
    harness.poll(harness.nodes[at])


def value(harness: Harness, at: MemberId, key: bytes) -> bytes | None:
    record = harness.up(at).store.get(key)
    return record.value if record is not None else None
