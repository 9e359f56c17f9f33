"""The pod template of an application whose releases are tested."""

from tests.kube.scenarios.objects import container

PORT = 8080


def template(harness, module="tests.kube.app.cart_server"):
    server = container("server", harness.images.app, module)
    probe = {"httpGet": {"path": "/ready", "port": PORT}, "periodSeconds": 2, "timeoutSeconds": 10}
    return {"spec": {"containers": [{**server, "readinessProbe": probe}]}}
