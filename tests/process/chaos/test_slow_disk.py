"""The slow disk's control file, and the flags that route a sidecar through the relay network."""

import time
from pathlib import Path

from parti_raft.types import HardState, MemberId, Term
from parti_sidecar.storage.base import WriteBatch
from tests.process.chaos.network import VIA
from tests.process.chaos.sidecar import flags_through_network
from tests.process.chaos.slow_disk import SWITCH, SlowStorage, set_slow
from tests.support.memory_storage import MemoryDisk, MemoryStorage


def test_a_step_takes_longer_while_the_switch_is_there(tmp_path: Path) -> None:
    storage = SlowStorage(MemoryStorage(MemoryDisk(), MemberId(1)), tmp_path / SWITCH)
    storage.load()
    data = tmp_path / "data"
    for term, delay_ms in enumerate((0, 60, 0), 1):
        set_slow(data, delay_ms)
        begun = time.monotonic()
        storage.write(WriteBatch(hard_state=HardState(Term(term))))
        assert time.monotonic() - begun >= delay_ms / 1000
        assert (tmp_path / SWITCH).exists() == bool(delay_ms)
    storage.close()


def test_the_sidecar_flags_are_rewritten_for_the_relay_network() -> None:
    flags = ["--peer-address", "127.0.0.1:10011", "--join", "127.0.0.1:10001,127.0.0.1:10021"]
    assert flags_through_network(flags) == [
        *("--peer-address", "127.0.0.1:10011"),
        *("--join", f"{VIA}:10001,{VIA}:10021"),
        *("--advertise-address", f"{VIA}:10011"),
    ]
    assert "--join" not in flags_through_network(flags[:2])
