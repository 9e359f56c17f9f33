"""The containers' real use of CPU, from the kubelets' counters, for `metrics_adapter`."""

import json
import os
import re
import ssl
import sys
import time
import urllib.parse
import urllib.request
from pathlib import Path

SCRAPE_EVERY_S = 15.0
_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_COUNTER = re.compile(
    r'^container_cpu_usage_seconds_total{container="(.+)",namespace="(.+)",pod="(.+)"} (\S+) (\d+)',
    re.MULTILINE,
)


def read(path):
    """Return the response of the API server of the cluster in which this pod runs."""
    headers = {"Authorization": f"Bearer {(_ACCOUNT / 'token').read_text()}"}
    url = f"https://{os.environ['KUBERNETES_SERVICE_HOST']}/api/v1/{path}"
    request = urllib.request.Request(url, headers=headers)
    context = ssl.create_default_context(cafile=_ACCOUNT / "ca.crt")
    with urllib.request.urlopen(request, timeout=10, context=context) as response:
        return response.read().decode()


class CpuUsage:
    """Keeps the last two readings of each container's counter."""

    def __init__(self):
        self._readings = {}  # by container, namespace and pod: pairs of a time and CPU seconds

    def follow(self):
        while True:
            try:
                self._scrape()
            except OSError as error:
                sys.stderr.write(f"cannot read the kubelets: {error}\n")
            time.sleep(SCRAPE_EVERY_S)

    def _scrape(self):
        readings = {}
        for node in json.loads(read("nodes"))["items"]:
            text = read(f"nodes/{node['metadata']['name']}/proxy/metrics/resource")
            for *names, used_s, at_ms in _COUNTER.findall(text):
                now = int(at_ms) / 1000, float(used_s)
                # The kubelet may repeat a reading, and a new container's counter starts again.
                earlier = self._readings.get(tuple(names), ())
                earlier = [each for each in earlier if each[0] < now[0] and each[1] <= now[1]]
                readings[tuple(names)] = [*earlier[-1:], now]
        self._readings = readings

    def of_pods(self, namespace, selector):
        """Return the PodMetrics of the selected pods whose containers have all been read twice."""
        query = urllib.parse.urlencode({"labelSelector": selector})
        pods = json.loads(read(f"namespaces/{namespace}/pods?{query}"))["items"]
        return list(filter(None, (self._of_pod(namespace, pod) for pod in pods)))

    def _of_pod(self, namespace, pod):
        name, containers = pod["metadata"]["name"], []
        for each in pod["spec"]["containers"]:
            readings = self._readings.get((each["name"], namespace, name), ())
            if len(readings) < 2:
                return None
            (begun_s, before_s), (ended_s, after_s) = readings
            cores = (after_s - before_s) / (ended_s - begun_s)
            containers.append({"name": each["name"], "usage": {"cpu": f"{round(cores * 1e9)}n"}})
        return {
            "metadata": {"name": name, "namespace": namespace, "labels": pod["metadata"]["labels"]},
            "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ended_s)),
            "window": f"{ended_s - begun_s:.3f}s",
            "containers": containers,
        }
