"""One run, as the first process of its own network, mount and process namespaces.

It writes a line to its standard output when its start is over, and then waits for a line on its
standard input. So runs that share the machine begin their faults only after all JVMs have started.
"""

import os
import shutil
import sys
import time
from pathlib import Path

from tests.bench.pekko import faults, rates, results
from tests.bench.pekko.clusters import WITHOUT_WARM_UP, Parti, Pekko
from tests.bench.pekko.plan import FAULTS, RATES, Run
from tests.bench.report import machine
from tests.process.networks.namespaces import Network
from tests.programs import program


def _busy_s():
    """Return the CPU time that the whole machine has used."""
    user, nice, system, _, _, *interrupts = map(int, Path("/proc/stat").read_text().split()[1:8])
    return sum([user, nice, system, *interrupts]) / os.sysconf("SC_CLK_TCK")


def _wait_for_other_runs():
    print("started", flush=True)
    assert sys.stdin.readline(), "the benchmark has ended"


def measure(output: Path, run: Run, rounds: int, warm_up_s: float) -> None:
    assert os.getpid() == 1, "this changes its network, so it needs namespaces of its own"
    folder, setting = output / "logs" / run.name, machine()
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    network = Network(str(program("ip")), str(program("nft")))
    network.build(folder)
    if run.part != RATES:
        is_ours = run.system == "parti"
        cluster = (
            Parti(network, folder)
            if is_ours
            else Pekko(network, folder, run.system, WITHOUT_WARM_UP)
        )
        faults.start_calls(cluster)
    _wait_for_other_runs()
    begun_s, busy_s = time.monotonic(), _busy_s()
    if run.part == RATES:
        measured = {"rates": rates.measure(network, folder, rounds, warm_up_s)}
    else:
        faults.until_even(cluster)
        measured = {"history": faults.measure(network, cluster, FAULTS[run.part])}
    busy_cores = (_busy_s() - busy_s) / (time.monotonic() - begun_s)
    results.save(output, run, results.Result(setting, busy_cores, **measured))


if __name__ == "__main__":
    output, part, system, number, rounds, warm_up_s = sys.argv[1:]
    measure(Path(output), Run(part, system, int(number)), int(rounds), float(warm_up_s))
    os._exit(0)  # the members end with this process, so no cleanup needs to wait for them
