"""Times the start, a roll and the scaling of a PartiCluster, a StatefulSet and a Deployment.

All three have the same HTTP server, a readiness probe every 2 s, and a pause of 5 s before the
server stops. The PartiCluster has the gateway and default settings. Like its pods, those of the
StatefulSet each have a volume claim. A client sends ten requests a second through the Service,
without retries. The run needs root, and starts a testbed unless PARTI_KUBECONFIG names a cluster.
It exits with 1 if the PartiCluster misses a target.
"""

import argparse
import os
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.bench.pod_timeline import STAGES, Life, durations, watched
from tests.bench.report import say
from tests.kube.clusters import cluster_for_tests, images_for
from tests.kube.proxy import reader
from tests.kube.scenarios.clients import outcomes, plain_pod, start_client
from tests.kube.scenarios.installation import installed
from tests.kube.scenarios.objects import NAME, container
from tests.kube.scratch import scratch_namespace
from tests.kube.testbed.commands import wait_for
from tests.kube.testbed.kubectl import Kubectl

OURS, PEER = "PartiCluster", "StatefulSet"
KINDS = ("Deployment", PEER, OURS)
PORT = 8080
CLIENT_PAUSE_S = 0.1
REST_S = 5.0
DEADLINE_S = 300.0
SLOWEST_START = 3.0  # of any round, in medians of the StatefulSet: a wait for DNS hits only some
LABELS = {"timed": "yes"}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


@dataclass(frozen=True)
class Work:
    """A change of the workload. `target` is the most that it may take, in StatefulSets."""

    name: str
    version: str
    replicas: int
    target: float | None = None


START = Work("start of 5 pods", "1", 5)
WORKS = (
    START,
    Work("roll of 5 pods", "2", 5, 1.4),
    Work("from 5 to 8 pods", "2", 8, 2.0),
    Work("from 8 to 3 pods", "2", 3, 2.0),
)


@dataclass(frozen=True)
class Timing:
    """One work of one kind in one round."""

    seconds: float
    pods: list[dict[str, float]]  # the seconds until each stage
    requests: Counter[str]  # by outcome


Timings = dict[tuple[Work, str], list[Timing]]  # by work and kind, in the order of the rounds


def objects(kind: str, work: Work, image: str) -> list[dict]:
    """Return the workload, and its Service unless the operator creates that."""
    server = container("server", image, "tests.kube.app.plain_server", str(PORT))
    server["env"] = [{"name": "VERSION", "value": work.version}]
    server["readinessProbe"] = {"httpGet": {"path": "/", "port": PORT}, "periodSeconds": 2}
    pod = {"containers": [server]}
    spec = {"replicas": work.replicas, "template": {"metadata": {"labels": LABELS}, "spec": pod}}
    named = {"kind": kind, "metadata": {"name": NAME}}
    if kind == OURS:
        spec["gateway"] = {"port": PORT, "noStaleState": True, "routes": [{"path": "/carts/{key}"}]}
        return [{**named, "apiVersion": "parti.dev/v1alpha1", "spec": spec}]
    server["lifecycle"] = {"preStop": {"sleep": {"seconds": 5}}}
    pod["securityContext"] = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    spec["selector"] = {"matchLabels": LABELS}
    if kind == PEER:
        spec["podManagementPolicy"] = "Parallel"
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": CLAIM}]
        spec["persistentVolumeClaimRetentionPolicy"] = {"whenScaled": "Delete"}
        server["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    service = {"selector": LABELS, "ports": [{"port": 80, "targetPort": PORT}]}
    return [
        {**named, "apiVersion": "apps/v1", "spec": spec},
        {**named, "apiVersion": "v1", "kind": "Service", "spec": service},
    ]


def _existing(lives: dict[str, Life]) -> list[Life]:
    return [life for life in list(lives.values()) if "gone" not in life.reached_s]


def _is_done(lives: dict[str, Life], work: Work) -> bool:
    """Return whether exactly the pods of this work exist, and have become ready."""
    existing, version = _existing(lives), {"name": "VERSION", "value": work.version}
    return len(existing) == work.replicas and all(
        "ready" in life.reached_s and version in life.pod["spec"]["containers"][0]["env"]
        for life in existing
    )


def _time(kubectl: Kubectl, lives: dict[str, Life], kind: str, work: Work, image: str) -> Timing:
    """Apply one work and wait for its end."""
    is_first = not lives
    before = Counter() if is_first else outcomes(kubectl, "client")
    began_s = time.monotonic()
    kubectl.apply(*objects(kind, work, image))
    wait_for(lambda: _is_done(lives, work), DEADLINE_S, f"the {kind}'s {work.name}", poll_s=0.05)
    seconds = time.monotonic() - began_s
    pods = durations(list(lives.values()), began_s)
    say(f"{kind}, {work.name}: {seconds:.1f} s")
    if is_first:
        # After a failed mount, the kubelet can wait over 10 s, which explains a slow round.
        for event in kubectl.json("events", "--field-selector=reason=FailedMount")["items"]:
            say(f"  {event['involvedObject']['name']}: {event['message']}")
        return Timing(seconds, pods, Counter())
    time.sleep(REST_S)
    return Timing(seconds, pods, outcomes(kubectl, "client") - before)


def _start_client(kubectl: Kubectl, image: str) -> None:
    time.sleep(REST_S)
    url = f"http://{kubectl.json('service', NAME)['spec']['clusterIP']}"
    client = plain_pod("client", image, "tests.kube.app.shopper", url)
    client["spec"]["containers"][0]["env"] = [{"name": "PAUSE_S", "value": str(CLIENT_PAUSE_S)}]
    start_client(kubectl, client)


def measure(
    cluster: Kubectl, image: str, rounds: int, kinds: Sequence[str], works: Sequence[Work] = WORKS
) -> Timings:
    """Run the works on each kind in turn. Every second round takes the kinds backwards."""
    timings: Timings = {(work, kind): [] for work in works for kind in kinds}
    for number in range(rounds):
        for kind in reversed(kinds) if number % 2 else kinds:
            with scratch_namespace(cluster) as kubectl, watched(kubectl, "timed") as lives:
                for at, work in enumerate(works):
                    if at == 1:
                        _start_client(kubectl, image)
                    timings[work, kind].append(_time(kubectl, lives, kind, work, image))
                kubectl(
                    "delete", "pod/client", f"{kind}/{NAME}", "--wait=false", "--ignore-not-found"
                )
                wait_for(lambda: not _existing(lives), DEADLINE_S, "the end of the pods")
    return timings


def _table(header: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (header, ["---"] * len(header), *rows))


def _ratios(timings: Timings, work: Work) -> list[float]:
    """Return the PartiCluster's time in StatefulSets, for each round that has both."""
    pairs = zip(timings.get((work, OURS), ()), timings.get((work, PEER), ()), strict=False)
    return [ours.seconds / peer.seconds for ours, peer in pairs]


def _failed(runs: list[Timing]) -> Counter[str]:
    requests = sum((run.requests for run in runs), Counter())
    return Counter({outcome: count for outcome, count in requests.items() if outcome != "ok"})


def _median(values: list[float]) -> str:
    return f"{statistics.median(values):.1f}" if values else ""


def report(timings: Timings) -> str:
    """Return the tables of the times with their ratios, and of the stages, as medians."""
    works, kinds = (list(dict.fromkeys(each)) for each in zip(*timings, strict=True))
    times = []
    for work in works:
        ratios = _ratios(timings, work)
        seconds = [_median([run.seconds for run in timings[work, kind]]) for kind in kinds]
        spread = (
            f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            if ratios
            else ""
        )
        times.append([work.name, *seconds, spread, str(work.target or "")])
    stages = []
    for (work, kind), runs in timings.items():
        pods = [pod for run in runs for pod in run.pods]
        seconds = [_median([pod[stage] for pod in pods if stage in pod]) for stage in STAGES]
        failed = f"{_failed(runs).total()} of {sum(run.requests.total() for run in runs)}"
        stages.append([work.name, kind, *seconds, failed])
    return "\n\n".join(
        [
            _table(["Seconds", *kinds, f"Ratio to the {PEER}", "At most"], times),
            _table(["Seconds of a pod until", "Kind", *STAGES, "Failed requests"], stages),
        ]
    )


def misses(timings: Timings) -> list[str]:
    """Return a line for each work in which the PartiCluster is too slow or fails requests."""
    found = []
    for (work, kind), runs in timings.items():
        ratios = _ratios(timings, work) if kind == OURS and work.target else []
        if ratios and statistics.median(ratios) > work.target:
            found.append(f"{work.name}: {statistics.median(ratios):.2f} exceeds {work.target}")
        if kind == OURS and (failed := _failed(runs)):
            found.append(f"{work.name}: requests have failed: {dict(failed)}")
    if peers := timings.get((START, PEER)):
        limit_s = SLOWEST_START * statistics.median(run.seconds for run in peers)
        slow = (run.seconds for run in timings.get((START, OURS), ()) if run.seconds > limit_s)
        found += [f"{START.name}: {seconds:.1f} s exceeds {limit_s:.1f} s" for seconds in slow]
    return found


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.scaling", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="each takes about four minutes")
    parser.add_argument("--kinds", choices=KINDS, nargs="+", default=KINDS)
    parser.add_argument("--only-start", action="store_true", help="omit the roll and the scaling")
    arguments = parser.parse_args()
    works = (START,) if arguments.only_start else WORKS
    if arguments.rounds < 1:
        parser.error(f"--rounds must be at least 1, not {arguments.rounds}")
    os.environ.setdefault("GOGC", "400")  # as in `make kube`: Kubernetes needs less CPU
    with tempfile.TemporaryDirectory() as logs, cluster_for_tests(Path(logs)) as cluster:
        images = images_for(cluster)
        with reader(cluster.kubectl) as api, installed(cluster, api, images):
            timings = measure(cluster.kubectl, images.app, arguments.rounds, arguments.kinds, works)
    missed = misses(timings)
    print(report(timings), "", *missed, f"{len(missed)} targets missed", sep="\n")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
