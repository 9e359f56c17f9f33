"""Network links on loopback: relays that delay each direction, and count what they carry.

A relay needs neither root nor the kernel's netem. Its source is in `go/delay_link`.
"""

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from statistics import median

from tests.bench.stats import Load
from tests.programs import program

CALIBRATION_STEPS = 6


class BypassError(Exception):
    """The messages of a run did not cross a link, so its figures are wrong."""


@dataclass(frozen=True, slots=True)
class Link:
    """A running relay, which adds `delay_us` to each direction."""

    name: str
    port: int
    delay_us: int
    process: subprocess.Popen[str]

    def carried_bytes(self) -> list[int]:
        """Return the bytes so far to the target, and from the target."""
        return [int(count) for count in self._ask("bytes").split()]

    def round_trip_ms(self) -> float:
        """Measure the median round trip through this relay to an echo."""
        return float(self._ask("ping"))

    def _ask(self, command: str) -> str:
        print(command, file=self.process.stdin, flush=True)
        return _reply(self.process)


def _reply(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    line: str = process.stdout.readline()
    assert line, "the relay has exited"
    return line


@contextmanager
def open_link(name: str, target_port: int, delay_us: int) -> Iterator[Link]:
    """Start a link to a port on loopback."""
    command, pipe = [str(program("delay_link")), str(target_port), str(delay_us)], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield Link(name, int(_reply(process)), delay_us, process)
        finally:
            process.kill()


def _probe_ms(delay_us: int) -> float:
    with open_link("probe", 0, delay_us) as link:
        return median(link.round_trip_ms() for _ in range(5))


def calibrated_delay_us(round_trip_ms: float, probe_ms: Callable[[int], float] = _probe_ms) -> int:
    """Return the delay per direction that comes closest to a round trip on this machine.

    It is less than half of the round trip, because the relay and its timers take time too.
    """
    delay_us, trials = 0, []
    for _ in range(CALIBRATION_STEPS):
        missing_us = (round_trip_ms - probe_ms(delay_us)) * 1000
        trials.append((abs(missing_us), delay_us))
        # Half of the difference could oscillate, because longer sleeps also end later.
        delay_us = max(0, round(delay_us + 0.4 * missing_us))
    return min(trials)[1]


def run_across(
    links: Sequence[Link], run: Callable[[], Load], seconds: float, size_bytes: int
) -> Load:
    """Run a closed loop of at least `seconds`, and raise if its calls have bypassed a link."""
    before = [link.carried_bytes() for link in links]
    load = run()
    payload_bytes = int(load.per_second * seconds * size_bytes)
    for link, counts in zip(links, before, strict=True):
        carried = [new - old for new, old in zip(link.carried_bytes(), counts, strict=True)]
        if min(carried) < payload_bytes:
            raise BypassError(
                f"the link '{link.name}' carried {carried[0]} and {carried[1]} bytes, but the "
                f"payloads had {payload_bytes} each way: check which addresses its ends dial"
            )
    delays_ms = sum(2 * link.delay_us for link in links) / 1000
    if load.p50_ms < delays_ms:
        raise BypassError(
            f"the median call took {load.p50_ms} ms, but the links {[x.name for x in links]} "
            f"must add {delays_ms} ms: check the relay, and which addresses its ends dial"
        )
    return load
