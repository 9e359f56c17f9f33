"""The identity record's format makes an old version refuse data of a newer level."""

import errno
import struct
from pathlib import Path

import pytest

from parti_sidecar.storage.base import ForeignIdentity, Identity, Storage, WriteBatch, WriteFailed
from parti_sidecar.storage.merging import merged
from parti_sidecar.storage.records import encode_identity
from tests.parti_sidecar.storage.helpers import MEMBER, append, opened, reload, snapshot
from tests.parti_sidecar.storage.sqlite_faults import Faults, open_with
from tests.support.memory_storage import MemoryDisk, MemoryStorage

FORMAT_OF_0_1 = 2


def format_of(identity: Identity) -> int:
    found: int = struct.unpack_from("<I", encode_identity(identity))[0]
    return found


def test_each_level_has_a_format_and_the_first_is_that_of_0_1() -> None:
    assert format_of(Identity("c", MEMBER)) == FORMAT_OF_0_1
    assert format_of(Identity("c", MEMBER, level=2)) == FORMAT_OF_0_1 + 1


def test_the_identity_rises_with_what_is_written_and_never_falls(tmp_path: Path) -> None:
    def use(storage: Storage) -> None:
        storage.set_identity(Identity("c", MEMBER))
        storage.write(append(1, 1))
        storage.write(WriteBatch(level=2))  # nothing else to write
        storage.write(append(2, 2))
        with pytest.raises(ForeignIdentity):
            storage.set_identity(Identity("c", MEMBER))

    with opened(tmp_path) as storage:
        use(storage)
    assert reload(tmp_path).identity == Identity("c", MEMBER, level=2)
    disk = MemoryDisk()
    twin = MemoryStorage(disk, MEMBER)
    twin.load()
    use(twin)
    twin.close()
    assert MemoryStorage(disk, MEMBER).load().identity == Identity("c", MEMBER, level=2)


def test_the_identity_rises_before_anything_of_the_new_level_is_there(tmp_path: Path) -> None:
    faults = Faults()
    storage = open_with(tmp_path, faults)
    storage.set_identity(Identity("c", MEMBER))
    faults.at = {"snapshot-write": errno.EIO}
    with pytest.raises(WriteFailed):
        storage.write(WriteBatch(snapshot=snapshot(3), level=2))
    storage.close()
    stored = reload(tmp_path)
    assert stored.identity.level == 2
    assert stored.snapshot is None


def test_a_group_has_the_highest_level_of_its_batches() -> None:
    assert merged([append(1, 1), WriteBatch(level=2), append(2, 2)]).level == 2
