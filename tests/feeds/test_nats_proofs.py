"""A position in a stream with deleted records is lost only if a record proves that."""

from random import Random

import pytest

from parti.feeds._proofs import PositionLostError
from parti.nats._positions import last_stored_ns
from tests.feeds.servers import Nats, started
from tests.process.ports import claimed_base_port

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(600)]

RECORDS = 12


@pytest.fixture(scope="module", params=["nats-server", "old-nats-server"])
def server(request, tmp_path_factory):
    with claimed_base_port() as port:
        nats = Nats(tmp_path_factory.mktemp("nats"), port)
        nats.program_name = request.param
        with started(nats):
            yield nats


@pytest.mark.parametrize("storage", ["file", "memory"])
@pytest.mark.parametrize("seed", range(4))
async def test_a_position_is_lost_exactly_if_a_record_up_to_it_is_newer(server, storage, seed):
    random, name = Random(seed), f"{storage}{seed}"
    await server.create(name, 1, storage=storage)
    keys, times = {}, {}
    for sequence in range(1, RECORDS + 1):
        keys[sequence] = random.choice("abc")
        await server.publish(f"{name}.{keys[sequence]}", sequence)
        times[sequence] = last_stored_ns((await server.call("STREAM.INFO", name))["state"])
    purged = keys[RECORDS] if seed % 2 else random.choice("abc")
    await server.call("STREAM.PURGE", name, {"filter": f"{name}.*.{purged}"})

    async with server.source(name) as source:
        for sequence in keys:
            # A proof from an earlier time is what a reader holds after the later records were lost.
            for survived in range(max(1, sequence - 3), sequence + 1):
                newer = [at for at in range(survived + 1, sequence + 1) if keys[at] != purged]
                try:
                    await source.with_proof(0, f"{sequence}~{times[survived]}")
                except PositionLostError:
                    assert newer, (keys, purged, sequence, survived)
                else:
                    assert not newer, (keys, purged, sequence, survived)


@pytest.mark.parametrize("storage", ["file", "memory"])
async def test_another_creation_time_is_accepted_exactly_if_the_proofs_record_is_there(
    server, storage
):
    name, times = f"twice{storage}", {}
    await server.create(name, 2, storage=storage)
    for sequence, key in enumerate("abcabcab", 1):
        await server.publish(f"{name}.{key}", sequence)
        times[sequence] = last_stored_ns((await server.call("STREAM.INFO", name))["state"])

    async def is_accepted(sequence, stored_ns):
        async with server.source(name, 2) as source:  # a new one, which has accepted nothing yet
            try:
                await source.with_proof(0, f"{sequence}@1000~{stored_ns}")
            except PositionLostError:
                return False
            # The application's database has positions without proofs.
            assert await source.lag(0, f"{sequence}@1000") >= 0
            return True

    for sequence, proof in [(0, 1), (1, 1), (2, 2), (3, 3), (2, 5), (3, 7), (5, 8), (8, 8)]:
        assert await is_accepted(sequence, times[proof]), (sequence, proof)
        assert not await is_accepted(sequence, times[proof] - 1), (sequence, proof)
        assert not await is_accepted(sequence, times[proof] + 1), (sequence, proof)
    assert not await is_accepted(0, 0)
    assert not await is_accepted(9, times[5])
    await server.trim(name, 0)
    assert await is_accepted(8, times[8])
    await server.delete(name)
    await server.create(name, 2, storage=storage)
    await server.publish(f"{name}.a", *range(9))
    assert not await is_accepted(8, times[8])
