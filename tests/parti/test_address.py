"""Where clients and workers find their sidecar."""

from collections.abc import Callable

import pytest

from parti import Client, SyncClient, Worker
from parti.testing import FakeSidecar

Make = Callable[[str | None], Client | SyncClient | Worker]


def make_worker(address: str | None) -> Worker:
    return Worker(lambda _: None, address)


MAKERS = [Client, SyncClient, make_worker]


@pytest.mark.parametrize("make", MAKERS)
def test_a_host_without_a_port_gets_the_default_port(
    make: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PARTI_ADDRESS", "localhost")
    assert make(None).address == "localhost:5100"
    monkeypatch.setenv("PARTI_ADDRESS", " ")
    assert make(None).address == "127.0.0.1:5100"
    monkeypatch.delenv("PARTI_ADDRESS")
    assert make("").address == "127.0.0.1:5100"


@pytest.mark.parametrize("make", MAKERS)
def test_a_wrong_address_is_refused_when_it_is_given(
    make: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(ValueError, match="write HOST:PORT"):
        make("https://localhost")
    monkeypatch.setenv("PARTI_ADDRESS", "localhost:http")
    with pytest.raises(ValueError, match=r"^PARTI_ADDRESS: .*from 1 to 65535"):
        make(None)
    with pytest.raises(TypeError, match="must be text"):
        make(b"localhost:5100")  # type: ignore[arg-type]


async def test_an_address_written_as_a_url_is_dialled() -> None:
    async with FakeSidecar() as sidecar, Client(f"http://{sidecar.address}/") as client:
        await client.ready(5)
        assert (await client.locate(partition=1)).owner_name == "fake-0"
