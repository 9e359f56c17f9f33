"""Prints what a cluster does under CPU limits: `python -m tests.bench.cpu_limits`, as root.

`back` is the time until the last call that failed was sent, or until restarted members were ready.
Run it with `nice -n -10` on a busy machine, so that the callers keep up.
"""

import argparse
import gc
import logging
import statistics
import tempfile
from pathlib import Path

import uvloop

from tests.process.limits.throttled import Limits, throttled_cluster
from tests.released.programs import RUNNABLE, TODAY, released

PHASES = "idle,first_calls,burst,two_restarts,killed_leader"
HEAD = "| Phase | Served | Failed | Back | Elections | Lost leases | CPU: most, median |"


def row(phase):
    used = phase.millicores.values()
    cpu = f"{max(used):.0f}m, {statistics.median(used):.0f}m" if used else ""
    failed = ", ".join(f"{count} {reason}" for reason, count in phase.failures.most_common()) or 0
    cells = phase.name, phase.served, failed, f"{phase.back_s:.1f} s", phase.elections
    return "| " + " | ".join(map(str, (*cells, phase.lost_leases, cpu))) + " |"


async def measure(arguments, folder):
    programs = released(RUNNABLE[arguments.release]) if arguments.release else TODAY
    limits = Limits(arguments.limit, arguments.voters, arguments.shared)
    async with throttled_cluster(folder, arguments.members, programs) as cluster:
        cluster.limit(Limits() if arguments.quick_start else limits)
        print(HEAD, "|---" * 7 + "|", row(await cluster.cold_start()), sep="\n", flush=True)
        cluster.limit(limits)
        for name in arguments.phases.split(","):
            phase = cluster.steady(int(name)) if name.isdigit() else getattr(cluster, name)()
            print(row(await phase), flush=True)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.bench.cpu_limits", description=__doc__)
    add = parser.add_argument
    add("--members", type=int, default=5)
    add("--limit", type=int, default=100, help="millicores of each sidecar; 0: no limit")
    add("--voters", type=int, default=0, help="millicores of each voter, if they differ")
    add("--shared", type=int, default=0, help="millicores of all sidecars together")
    add("--quick-start", action="store_true", help="set the limits only after the cold start")
    add("--phases", default=PHASES, help="a number is that many calls a second at each member")
    add("--release", choices=RUNNABLE, help="instead of this tree")
    add("--folder", type=Path, help="keep the logs in this new folder")
    arguments = parser.parse_args()
    logging.disable()
    gc.set_threshold(500_000)  # or the collector would limit a burst
    with tempfile.TemporaryDirectory() as temporary:
        folder = arguments.folder or Path(temporary)
        folder.mkdir(exist_ok=True)
        uvloop.run(measure(arguments, folder))


if __name__ == "__main__":
    main()
