"""The links of the part `network`, and the check that messages cross them."""

import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.bench.network.links import BypassError, Link, calibrated_delay_us, open_link, run_across
from tests.bench.network.part import link_warnings
from tests.bench.stats import Load, Spread

TIMEOUT_S = 30
Connection = tuple[Link, socket.socket, socket.socket]


@pytest.fixture
def connection() -> Iterator[Connection]:
    """Yield a link that adds 1 ms to a round trip, and both ends of a connection through it."""
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        open_link("a to b", server.getsockname()[1], 500) as link,
        socket.create_connection(("127.0.0.1", link.port), TIMEOUT_S) as near,
    ):
        server.settimeout(TIMEOUT_S)
        with server.accept()[0] as far:
            far.settimeout(TIMEOUT_S)
            yield link, near, far


def exchange(connection: Connection, request: bytes, reply: bytes, p50_ms: float = 2) -> Load:
    """Send and then close each direction. Return the figures of one call in one second."""
    _, near, far = connection
    for sender, receiver, data in ((near, far, request), (far, near, reply)):
        with receiver.makefile("rb") as stream, ThreadPoolExecutor(1) as pool:
            received = pool.submit(stream.read)
            sender.sendall(data)
            sender.shutdown(socket.SHUT_WR)
            assert received.result() == data
    return Load(1, p50_ms, p50_ms)


@pytest.mark.external
def test_a_link_delivers_everything_in_order_and_counts_no_pings(connection: Connection) -> None:
    link, request = connection[0], bytes(range(251)) * 40_000
    link.round_trip_ms()
    run_across([link], lambda: exchange(connection, request, b"reply"), 1, 5)
    assert link.carried_bytes() == [len(request), 5]


@pytest.mark.external
@pytest.mark.parametrize(
    ("forth", "back", "p50_ms", "reason"),
    [(9, 256, 2, "9 and 256 bytes"), (256, 9, 2, "256 and 9 bytes"), (256, 256, 0.9, "0.9 ms")],
)
def test_a_run_that_bypasses_a_link_fails(
    connection: Connection, forth: int, back: int, p50_ms: float, reason: str
) -> None:
    def run() -> Load:
        return exchange(connection, bytes(forth), bytes(back), p50_ms)

    with pytest.raises(BypassError, match=reason):
        run_across([connection[0]], run, 1, 256)


@pytest.mark.external
def test_the_traffic_of_an_earlier_run_hides_no_bypass(connection: Connection) -> None:
    load = exchange(connection, bytes(256), bytes(256))
    with pytest.raises(BypassError, match="'a to b' carried 0 and 0 bytes"):
        run_across([connection[0]], lambda: load, 1, 256)


@pytest.mark.parametrize(("round_trip_ms", "delay_us"), [(0.1, 0), (0.3, 90), (1.0, 440)])
def test_calibration_subtracts_the_time_of_the_relay(round_trip_ms: float, delay_us: int) -> None:
    assert calibrated_delay_us(round_trip_ms, lambda us: 0.12 + 2 * us / 1000) == delay_us


@pytest.mark.parametrize(("measured_ms", "count"), [(0.1, 1), (0.33, 0), (0.5, 1)])
def test_a_link_that_misses_its_round_trip_causes_a_warning(measured_ms: float, count: int) -> None:
    assert len(link_warnings(0.3, {"a": Spread.of([0.3]), "b": Spread.of([measured_ms])})) == count
