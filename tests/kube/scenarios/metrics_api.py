"""Run `tests/kube/app/metrics_adapter.py`, and register it as one of Kubernetes' metrics APIs."""

from contextlib import contextmanager

from tests.kube.app import metrics_adapter
from tests.kube.scenarios.clients import plain_pod
from tests.kube.scenarios.objects import NAME
from tests.kube.testbed.commands import run


@contextmanager
def serving_metrics(harness, api_version, folder):
    """Serve this API for the block. The apiserver does not verify the adapter's certificate."""
    kubectl, (group, version) = harness.kubectl, api_version.split("/")
    name, role = f"{version}.{group}", f"adapter-{kubectl.namespace}"
    spec = {
        "group": group,
        "version": version,
        "service": {"namespace": kubectl.namespace, "name": "adapter"},
        "insecureSkipTLSVerify": True,
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
    }
    kind = {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService"}
    try:
        kubectl("create", "serviceaccount", "adapter")
        kubectl(
            "create", "clusterrole", role, "--verb=get,list", "--resource=pods,nodes,nodes/proxy"
        )
        account = f"--serviceaccount={kubectl.namespace}:adapter"
        kubectl("create", "clusterrolebinding", role, f"--clusterrole={role}", account)
        _start_adapter(harness, folder)
        kubectl.apply({**kind, "metadata": {"name": name}, "spec": spec})
        available = ("--for=condition=Available", "--timeout=120s")
        kubectl("wait", f"apiservice/{name}", *available, deadline_s=130)
        yield
    finally:
        # An unavailable API would block the deletion of namespaces.
        made = (f"apiservice/{name}", f"clusterrolebinding/{role}", f"clusterrole/{role}")
        kubectl("delete", f"hpa/{NAME}", *made, "--ignore-not-found")


def _start_adapter(harness, folder):
    kubectl, key, certificate = harness.kubectl, folder / "key", folder / "certificate"
    files = ("-keyout", key, "-out", certificate)
    run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=a", *files])
    kubectl("create", "secret", "tls", "adapter", f"--cert={certificate}", f"--key={key}")
    pod = plain_pod("adapter", harness.images.app, metrics_adapter.__name__, NAME, "/tls")
    pod["spec"]["serviceAccountName"] = "adapter"
    pod["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "100m"}}  # or it may starve
    pod["spec"]["volumes"] = [{"name": "tls", "secret": {"secretName": "adapter"}}]
    pod["spec"]["containers"][0]["volumeMounts"] = [{"name": "tls", "mountPath": "/tls"}]
    kubectl.apply(pod)
    kubectl("expose", "pod", "adapter", "--port=443", f"--target-port={metrics_adapter.PORT}")
