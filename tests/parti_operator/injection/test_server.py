"""The webhook is called as the API server would: over TLS, trusting the configured CA."""

import asyncio
import base64
import http.client
import json
import socket
import ssl
from contextlib import closing

import pytest

from parti_common.clocks import wall_clock_unix_ms
from parti_common.net.listening_sockets import listening_socket
from parti_operator import names
from parti_operator.injection.certificate import WebhookCertificate
from parti_operator.injection.server import PATH, Webhook
from parti_operator.kube.api import SECRET, WEBHOOKS, KubeError
from parti_operator.kube.cache import Cache
from parti_operator.pki.authority import Authority
from parti_operator.pki.certificates import authorities_of, is_signed_by
from tests.parti_operator.memory_kube import MemoryKube

DAY_MS = 86_400_000
HOST = "operator.system.svc"


class Installation:
    """A fake API server with the chart's webhook configuration, and an adjustable clock."""

    def __init__(self) -> None:
        self.kube = MemoryKube()
        self.now_ms = wall_clock_unix_ms()
        metadata = {"name": "hook"}
        self.kube.put(
            {"apiVersion": WEBHOOKS.api_version, "kind": WEBHOOKS.name, "metadata": metadata}
        )
        self.apply_chart()

    def apply_chart(self) -> None:
        client = {"service": {"name": "operator", "namespace": "system"}}
        self.kube.edit(WEBHOOKS, "", "hook", {"webhooks": [{"clientConfig": client}]})

    def replica(self) -> WebhookCertificate:
        authority = Authority(self.kube, namespace="system", name="ca", wall_ms=lambda: self.now_ms)
        return WebhookCertificate(self.kube, authority, "hook", lambda: self.now_ms)

    def bundle(self) -> bytes:
        [found] = self.kube.all(WEBHOOKS)
        return base64.b64decode(found["webhooks"][0]["clientConfig"].get("caBundle", ""))

    def trusts(self, replica: WebhookCertificate) -> bool:
        return any(is_signed_by(replica.shown, ca) for ca in authorities_of(self.bundle()))


def post(port: int, bundle: bytes, body: str) -> tuple[int, bytes]:
    context = ssl.create_default_context(cadata=bundle.decode())
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        plain = socket.create_connection(("127.0.0.1", port), timeout=30)
        connection.sock = secure = context.wrap_socket(plain, server_hostname=HOST)
        connection.request("POST", PATH, body)
        with connection.getresponse() as response:
            answer = response.status, response.read()
        # Wait for the server to close its side, so that no connection outlives the loop.
        assert secure.unwrap().recv(1) == b""
    return answer


async def test_the_webhook_answers_over_tls_and_rejects_malformed_reviews() -> None:
    installation = Installation()
    certificate = installation.replica()
    webhook = Webhook(Cache(lambda _: None), certificate)
    assert "no certificate" in webhook.failure
    await certificate.refresh()
    assert not webhook.failure
    listening = listening_socket("127.0.0.1", 0)
    where = listening.getsockname()[1], installation.bundle()
    serving = asyncio.create_task(webhook.run(listening))
    try:
        for wrong in ("", "[]", '{"request": {}}'):
            assert (await asyncio.to_thread(post, *where, wrong))[0] == 400
        asked = {"request": {"uid": "u", "namespace": "shop", "object": {}}}
        _, body = await asyncio.to_thread(post, *where, json.dumps(asked))
        assert json.loads(body)["response"] == {"uid": "u", "allowed": True}
    finally:
        serving.cancel()
        await asyncio.wait([serving])


async def test_the_certificate_is_renewed_and_the_ca_bundle_restored() -> None:
    installation = Installation()
    replica = installation.replica()
    await replica.refresh()
    first = replica.shown
    installation.apply_chart()
    await replica.refresh()
    assert installation.trusts(replica)
    assert replica.shown == first
    installation.now_ms += 61 * DAY_MS
    await replica.refresh()
    assert replica.shown != first


async def test_replicas_that_know_different_cas_are_both_trusted() -> None:
    installation = Installation()
    late, early = installation.replica(), installation.replica()
    await late.refresh()
    order = {"metadata": {"annotations": {names.RENEW_CA_ANNOTATION: "true"}}}
    installation.kube.edit(SECRET, "system", "ca", order)
    await early.refresh()
    await late.refresh()
    assert all(map(installation.trusts, (late, early)))
    installation.now_ms += DAY_MS
    await late.refresh()
    newest, _ = authorities_of(installation.bundle())
    assert is_signed_by(late.shown, newest)


async def test_no_certificate_is_served_before_its_ca_is_published() -> None:
    installation = Installation()
    replica = installation.replica()
    installation.kube.fail("merge", WEBHOOKS.plural, 403)
    with pytest.raises(KubeError):
        await replica.refresh()
    assert not replica.shown
