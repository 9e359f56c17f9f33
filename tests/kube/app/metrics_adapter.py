"""Serve two metrics APIs of Kubernetes: the sidecars' gauge `parti_load`, and the pods' CPU.

`python -m tests.kube.app.metrics_adapter CLUSTER TLS_FOLDER`, in the cluster's namespace. For the
gauge, it stands in for Prometheus with prometheus-adapter, and scrapes every pod at each request.
For the CPU, it stands in for metrics-server. It authenticates no caller.
"""

import itertools
import json
import os
import re
import signal
import ssl
import sys
import threading
import time
import urllib.parse
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.kube.app.cpu_usage import CpuUsage

PORT = 8443
VERSION = "custom.metrics.k8s.io/v1beta2"
METRIC = "parti_load"
_OF_PODS = re.compile(rf"/apis/{VERSION}/namespaces/([^/]+)/pods/(?:\*|%2A)/{METRIC}")
CPU_VERSION = "metrics.k8s.io/v1beta1"
_CPU_OF_PODS = re.compile(rf"/apis/{CPU_VERSION}/namespaces/([^/]+)/pods")
_RESOURCES = {
    VERSION: {"name": f"pods/{METRIC}", "kind": "MetricValueList", "verbs": ["get"]},
    CPU_VERSION: {"name": "pods", "kind": "PodMetrics", "verbs": ["list"]},
}


def discovery(version):
    resources = [{**_RESOURCES[version], "namespaced": True, "singularName": ""}]
    kind = {"apiVersion": "v1", "kind": "APIResourceList"}
    return {**kind, "groupVersion": version, "resources": resources}


def loads(cluster):
    """Yield the name and the load of each pod, until one does not answer."""
    for pod in (f"{cluster}-{ordinal}" for ordinal in itertools.count()):
        try:
            url = f"http://{pod}.{cluster}-peers:5103/metrics"
            with urllib.request.urlopen(url, timeout=10) as response:
                text = response.read().decode()
        except OSError:
            return
        if found := re.search(rf"^{METRIC} (\S+)", text, re.MULTILINE):
            yield pod, float(found[1])


def metric_values(cluster, namespace):
    items = [
        {
            "describedObject": {"kind": "Pod", "namespace": namespace, "name": pod},
            "metric": {"name": METRIC},
            "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
            "value": f"{round(load * 1000)}m",
        }
        for pod, load in loads(cluster)
    ]
    return {"apiVersion": VERSION, "kind": "MetricValueList", "metadata": {}, "items": items}


class Adapter(BaseHTTPRequestHandler):
    usage = CpuUsage()

    def do_GET(self):
        path, _, query = self.path.partition("?")
        if found := _OF_PODS.fullmatch(path):
            self._answer(metric_values(sys.argv[1], found[1]))
        elif found := _CPU_OF_PODS.fullmatch(path):
            selector = dict(urllib.parse.parse_qsl(query)).get("labelSelector", "")
            items = self.usage.of_pods(found[1], selector)
            self._answer({"apiVersion": CPU_VERSION, "kind": "PodMetricsList", "items": items})
        elif (version := path.removeprefix("/apis/")) in _RESOURCES:
            self._answer(discovery(version))
        else:
            self.send_error(404)

    def _answer(self, document):
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # process 1 has no default action
    threading.Thread(target=Adapter.usage.follow, daemon=True).start()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{sys.argv[2]}/tls.crt", f"{sys.argv[2]}/tls.key")
    server = ThreadingHTTPServer(("", PORT), Adapter)
    server.socket = context.wrap_socket(
        server.socket, server_side=True, do_handshake_on_connect=False
    )
    server.serve_forever()
