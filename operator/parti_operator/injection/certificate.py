"""The webhook's certificate, and the API server's trust in it.

Each replica signs one for itself with the operator's CA. It shows that certificate only when the
webhook's configuration names the CA, and writes the configuration only when it does not. The former
CA is written, too: so replicas that learn of a new CA at different times do not undo each other.
"""

from __future__ import annotations

import base64
import ssl
import tempfile
from collections.abc import Callable
from pathlib import Path

from parti_operator.kube.api import WEBHOOKS, KubeApi, KubeError
from parti_operator.pki.authority import Authority
from parti_operator.pki.certificates import KeyPair, is_due, is_signed_by, issue, now_utc


class WebhookCertificate:
    """Belongs to one running loop; `name` is that of the configuration."""

    def __init__(
        self, kube: KubeApi, authority: Authority, name: str, wall_ms: Callable[[], int]
    ) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.shown = b""  # the certificate; empty before there is one
        self._kube = kube
        self._authority = authority
        self._name = name
        self._wall_ms = wall_ms

    async def refresh(self) -> None:
        """Bring both up to date. Raises KubeError, OSError."""
        authorities = await self._authority.load()
        if not authorities:
            raise KubeError(403, "Forbidden", "the operator may not keep the Secret of its CA")
        hosts = await self._publish_ca(authorities)
        now, signer = now_utc(self._wall_ms() / 1000), authorities[0]
        serves = self.shown and is_signed_by(self.shown, signer.certificate)
        if not serves or is_due(self.shown, now):
            self._serve(issue(signer, now, dns=hosts))

    async def _publish_ca(self, authorities: tuple[KeyPair, ...]) -> list[str]:
        """Gives the names by which the API server calls."""
        found = await self._kube.get(WEBHOOKS, "", self._name)
        clients = [webhook["clientConfig"] for webhook in found.get("webhooks") or ()]
        services = [client["service"] for client in clients if "service" in client]
        if not services:
            raise KubeError(404, "NotFound", f"no webhook of {self._name} names a Service")
        bundles = (base64.b64decode(client.get("caBundle", "")) for client in clients)
        if not all(authorities[0].certificate in bundle for bundle in bundles):
            trusted = b"".join(each.certificate for each in authorities)
            for client in clients:
                client["caBundle"] = base64.b64encode(trusted).decode()
            version = {"resourceVersion": found["metadata"]["resourceVersion"]}
            patch = {"metadata": version, "webhooks": found["webhooks"]}
            await self._kube.merge(WEBHOOKS, "", self._name, patch)
        return [f"{service['name']}.{service['namespace']}.svc" for service in services]

    def _serve(self, pair: KeyPair) -> None:
        with tempfile.TemporaryDirectory() as folder:  # `ssl` reads keys from files only
            file = Path(folder) / "tls.pem"
            file.write_bytes(pair.certificate + pair.key)
            self.context.load_cert_chain(file)
        self.shown = pair.certificate
