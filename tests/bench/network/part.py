"""The part `network`: messages between hosts that are a round trip apart, compared with NATS.

Each connection that carries messages between two hosts passes a link, and all links have the same
delay. Connections within a pod or a node stay direct.
"""

import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from statistics import median
from typing import Any

from tests.bench.etcd import free_ports
from tests.bench.message_path import ECHO, routed_cluster, through_sdk
from tests.bench.messages import from_go, go_command
from tests.bench.nats_peer import nats_server, through_nats
from tests.bench.network.links import Link, calibrated_delay_us, open_link, run_across
from tests.bench.report import Report, markdown
from tests.bench.rounds import Cell, Plan, Run, alternate
from tests.bench.sides import Side
from tests.bench.stats import Load, Loads, Spread

ROUND_TRIPS_MS = (0.0, 0.1, 0.3, 1.0)  # 0 is loopback, without a link
TOLERANCE = 0.3  # of a measured round trip, relative to the intended one
SINGLE, CONCURRENT = Cell(1), Cell(64)
PYTHON, GO = OURS = "parti, Python", "parti, Go"
NATS, NATS_NEAR, NATS_PYTHON = PEERS = (
    "NATS, Go, third host",
    "NATS, Go, caller's node",
    "NATS, Python, third host",
)
PYTHON_RESPONDER = [sys.executable, "-m", "tests.bench.network.nats_responder"]


class Way:
    """One row at one round trip: its servers and their links. A delay of None means no links."""

    def __init__(self, stack: ExitStack, name: str, delay_us: int | None) -> None:
        self.name = name
        self.round_trips_ms: dict[Link, list[float]] = {}  # measured before each run
        self._stack, self._delay_us, self._go = stack, delay_us, go_command()
        self._side = Side.start(stack, self._parti() if name in OURS else self._nats())

    def run(self, label: str, cell: Cell, seconds: float) -> Run:
        """Return the closed loop, which also measures and checks the links."""
        loop = self._loop(cell, seconds)

        def checked() -> Load:
            for link, samples in self.round_trips_ms.items():
                samples.append(link.round_trip_ms())
            return run_across(list(self.round_trips_ms), loop, seconds, cell.size_bytes)

        title = f"{self.name}, {label}"
        return Run(f"(b) {title}", checked, title if self.name in OURS else self.name)

    def _loop(self, cell: Cell, seconds: float) -> Callable[[], Load]:
        if caller := {PYTHON: through_sdk, NATS_PYTHON: through_nats}.get(self.name):
            return self._side.runner(caller, cell.in_flight, seconds, cell.size_bytes)
        command = [*self._go, "module" if self.name == GO else "nats"]
        return self._side.runner(from_go, command, cell, seconds)

    def _linked(self, ends: str, address: str) -> str:
        """Return the address or URL under which another host reaches `address`."""
        if self._delay_us is None:
            return address
        host, _, port = address.rpartition(":")
        opening = open_link(f"{self.name}: {ends}", int(port), self._delay_us)
        link = self._stack.enter_context(opening)
        self.round_trips_ms[link] = []
        return f"{host}:{link.port}"

    @contextmanager
    def _parti(self) -> Iterator[str]:
        # Replies return on the stream that the caller's sidecar has dialled, so one link suffices.
        bound = f"127.0.0.1:{free_ports(1)[0]}"
        advertised = self._linked("sidecar to sidecar", bound)
        arguments = ["--peer-address", bound, "--advertise-address", advertised]
        worker = ECHO if self.name == PYTHON else [*self._go, "worker"]
        with routed_cluster(worker, arguments=arguments) as address:
            yield address

    @contextmanager
    def _nats(self) -> Iterator[str]:
        responder = PYTHON_RESPONDER if self.name == NATS_PYTHON else [*self._go, "responder"]
        with nats_server(responder, 1, lambda url: self._linked("responder to server", url)) as url:
            yield url if self.name == NATS_NEAR else self._linked("caller to server", url)


def measure(plan: Plan, report: Report) -> None:
    """(b): the latency and the rate of messages at each round trip."""
    for round_trip_ms in ROUND_TRIPS_MS:
        report.network.append(_measure_at(round_trip_ms, plan, report))
    report.summaries += tables(report.network)


def _measure_at(round_trip_ms: float, plan: Plan, report: Report) -> dict[str, Any]:
    label = f"{round_trip_ms:g} ms" if round_trip_ms else "loopback"
    delay_us = calibrated_delay_us(round_trip_ms) if round_trip_ms else None
    with ExitStack() as stack:
        ways = [Way(stack, name, delay_us) for name in (*OURS, *PEERS)]
        loads: dict[tuple[str, Cell], Loads] = {}
        for cell in (SINGLE, CONCURRENT):
            runs = {way.name: way.run(label, cell, plan.seconds) for way in ways}
            ours, peers = [runs[name] for name in OURS], [runs[name] for name in PEERS]
            alternate(plan, report, cell.in_flight, ours, peers)
            for name, run in runs.items():
                loads[name, cell] = Loads.of(report.loads[run.row(cell.in_flight)])
    links = {x.name: Spread.of(ms) for way in ways for x, ms in way.round_trips_ms.items()}
    report.warnings += link_warnings(round_trip_ms, links)
    return {
        "label": label,
        "delay_us": delay_us,
        "round_trip_ms": median(x.median for x in links.values()) if links else 0.0,
        "links_ms": {name: spread.as_dict() for name, spread in links.items()},
        "p50_ms": {way.name: loads[way.name, SINGLE].p50_ms.median for way in ways},
        "per_second": {way.name: loads[way.name, CONCURRENT].per_second.median for way in ways},
    }


def link_warnings(round_trip_ms: float, links: dict[str, Spread]) -> list[str]:
    """Return a warning if any link has missed its round trip, as on a busy or slow machine."""
    measured = [spread.median for spread in links.values()]
    if all(abs(ms - round_trip_ms) <= TOLERANCE * round_trip_ms for ms in measured):
        return []
    found = f"{min(measured):.2f} to {max(measured):.2f} ms"
    return [f"the links for {round_trip_ms:g} ms took {found}: quote the measured round trips"]


def tables(points: Sequence[dict[str, Any]]) -> list[list[str]]:
    """Return the tables of latencies, rates and links, with one column per round trip."""

    def table(title: str, key: str, text: Callable[[Any], str]) -> list[str]:
        shown = [point for point in points if point[key]]
        rows = [[name, *(text(x[key][name]) for x in shown)] for name in points[-1][key]]
        return markdown([title, *(x["label"] for x in shown)], rows)

    return [
        table("One call at a time, p50 in ms", "p50_ms", "{:.2f}".format),
        table(f"{CONCURRENT.in_flight} in flight, per second", "per_second", "{:,.0f}".format),
        table("Measured round trip in ms", "links_ms", lambda spread: str(Spread(**spread))),
    ]
