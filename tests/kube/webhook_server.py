"""Serve the mock webhooks to an API server, and make it demand a label.

The server is a process, because the testbed's API server has a network of its own.
"""

import base64
import json
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.kube.testbed.layout import REPOSITORY
from tests.parti_operator.mock_webhooks import WEBHOOKS

_API = "admissionregistration.k8s.io/v1"
CHILDREN = (
    *("statefulsets", "cronjobs", "services", "configmaps", "secrets", "poddisruptionbudgets"),
    *("networkpolicies", "podmonitors", "persistentvolumeclaims"),
)


class _Handler(BaseHTTPRequestHandler):
    """Applies the webhooks that the segments of the path name."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        for name in self.path.partition("?")[0].strip("/").split("/"):
            WEBHOOKS[name](request["object"])
        patch = [{"op": "add", "path": f"/{k}", "value": v} for k, v in request["object"].items()]
        encoded = base64.b64encode(json.dumps(patch).encode()).decode()
        reply = {"uid": request["uid"], "allowed": True, "patchType": "JSONPatch", "patch": encoded}
        body = json.dumps({**review, "response": reply}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serving(pki: Path, prefix: Sequence[str] = ()) -> Iterator[dict[str, str]]:
    """Run the server with the API server's certificate in `pki`, and yield its `clientConfig`."""
    command = [*prefix, "env", "-C", REPOSITORY, sys.executable, "-m", __name__, pki]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        port = int(server.stdout.readline())
        bundle = base64.b64encode((pki / "ca.crt").read_bytes()).decode()
        yield {"url": f"https://127.0.0.1:{port}", "caBundle": bundle}


def _matching(namespace: str, resources: Sequence[str]) -> tuple[dict, list[dict]]:
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": list(resources)}
    selector = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
    return selector, [{**rule, "operations": ["CREATE", "UPDATE"]}]


def webhook(namespace: str, client: dict[str, str], *names: str) -> dict:
    """Return the configuration that applies these webhooks to the children in a namespace."""
    selector, rules = _matching(namespace, CHILDREN)
    hook = {
        "name": "mock.example.com",
        "clientConfig": {**client, "url": "/".join((client["url"], *names))},
        "namespaceSelector": selector,
        "rules": rules,
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
    }
    kind = "MutatingWebhookConfiguration"
    return {"apiVersion": _API, "kind": kind, "metadata": {"name": namespace}, "webhooks": [hook]}


def label_policy(namespace: str, label: str) -> list[dict]:
    """Return a policy and its binding, which reject children and Jobs without this label."""
    selector, rules = _matching(namespace, (*CHILDREN, "jobs"))
    check = f"has(object.metadata.labels) && '{label}' in object.metadata.labels"
    specs = {
        "ValidatingAdmissionPolicy": {
            "matchConstraints": {"namespaceSelector": selector, "resourceRules": rules},
            "validations": [{"expression": check, "message": f"the label {label} is required"}],
        },
        "ValidatingAdmissionPolicyBinding": {
            "policyName": namespace,
            "validationActions": ["Deny"],
        },
    }
    return [
        {"apiVersion": _API, "kind": kind, "metadata": {"name": namespace}, "spec": spec}
        for kind, spec in specs.items()
    ]


def main(pki: Path) -> None:
    """Print the port, and serve until the standard input ends."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pki / "apiserver.crt", pki / "apiserver.key")
    server = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.socket.listen(128)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print(server.server_port, flush=True)  # noqa: T201
    sys.stdin.read()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
