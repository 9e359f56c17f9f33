"""One run of the rates and the memory. All three clusters stay up, and are measured alternately."""

import itertools
import math
from functools import partial
from statistics import mean

from tests.bench.pekko.clusters import PEKKO, Parti, Pekko
from tests.bench.pekko.results import Rates
from tests.bench.report import Report
from tests.bench.rounds import IN_FLIGHT, Plan, Run, alternate
from tests.bench.stats import Load
from tests.process.networks.namespaces import HOSTS, run

KEYS = 1_024
ROUND_S = 0.5
CALLER = HOSTS[0]
_WARM_UP_LOADS = (64, 512, 64, 512, 1)  # calls in flight, for a round each


def _load(cluster, in_flight):
    per_second = cluster.applications[CALLER].ask("rate", in_flight, KEYS, ROUND_S, takes_s=ROUND_S)
    return Load(float(per_second), math.nan, math.nan)


def _member_mb(cluster):
    return mean(cluster.resident_mb(host) for host in HOSTS if host != CALLER)


def measure(network, folder, rounds, warm_up_s) -> dict[str, Rates]:
    """Return the figures by system. parti starts last, so that no JVM's warm-up ends its leases."""
    for host in HOSTS:  # no rule needs to see single packets, so allow segmentation offload again
        run(network.ip, "-netns", host, "link", "set", "eth0", "gso_max_segs", "65535")
    starts = {system: partial(Pekko, network, folder, system) for system in PEKKO}
    starts["parti"] = partial(Parti, network, folder)
    clusters, results = {}, {}
    for system, start in starts.items():
        clusters[system] = cluster = start()
        results[system] = result = Rates(_member_mb(cluster))
        count = round(warm_up_s / ROUND_S) if system in PEKKO else 1
        for in_flight in itertools.islice(itertools.cycle(_WARM_UP_LOADS), count):
            result.warm_up.append((in_flight, _load(cluster, in_flight).per_second))
    for in_flight in reversed(IN_FLIGHT):
        runs = {name: Run(name, partial(_load, each, in_flight)) for name, each in clusters.items()}
        for each in runs.values():
            each.measure()  # Pekko has stopped the entities that were idle for two minutes
        report, ours = Report(), runs.pop("parti")
        alternate(Plan(rounds, ROUND_S), report, in_flight, [ours], list(runs.values()))
        for system, result in results.items():
            loads = report.loads[f"{system}, {in_flight} in flight"]
            result.rounds[in_flight] = [load.per_second for load in loads]
    for system, cluster in clusters.items():
        assert cluster.running() == list(HOSTS), f"a member of {system} has exited"
        results[system].loaded_mb = _member_mb(cluster)
    return results
