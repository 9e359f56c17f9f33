"""Issue the webhook's serving certificate and keep its CA in the webhook configuration.

Each replica signs its own certificate with the operator's CA. It serves that certificate only once
the configuration's `caBundle` contains the CA, and writes the bundle only if it does not. The
bundle includes the previous CA, so replicas that learn of a new CA at different times do not undo
each other's writes.
"""

import base64
import ssl
import tempfile
from collections.abc import Callable
from pathlib import Path

from parti_operator.kube.api import WEBHOOKS, KubeApi, KubeError
from parti_operator.pki.authority import Authority
from parti_operator.pki.certificates import KeyPair, is_due, is_signed_by, issue, now_utc


class WebhookCertificate:
    """The webhook's TLS context. `name` is the name of the MutatingWebhookConfiguration."""

    def __init__(
        self, kube: KubeApi, authority: Authority, name: str, wall_ms: Callable[[], int]
    ) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.shown = b""  # the certificate being served; empty until the first is issued
        self._kube = kube
        self._authority = authority
        self._name = name
        self._wall_ms = wall_ms

    async def refresh(self) -> None:
        """Update the CA bundle and renew the certificate if due. Raises KubeError, OSError."""
        authorities = await self._authority.load()
        if not authorities:
            raise KubeError(403, "Forbidden", "the operator has no access to its CA Secret")
        hosts = await self._publish_ca(authorities)
        now, signer = now_utc(self._wall_ms() / 1000), authorities[0]
        serves = self.shown and is_signed_by(self.shown, signer.certificate)
        if not serves or is_due(self.shown, now):
            self._serve(issue(signer, now, dns=hosts))

    async def _publish_ca(self, authorities: tuple[KeyPair, ...]) -> list[str]:
        """Put the CAs into the configuration's `caBundle`; return the webhook's DNS names."""
        found = await self._kube.get(WEBHOOKS, "", self._name)
        clients = [webhook["clientConfig"] for webhook in found.get("webhooks") or ()]
        services = [client["service"] for client in clients if "service" in client]
        if not services:
            raise KubeError(404, "NotFound", f"no webhook of {self._name} refers to a Service")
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
        with tempfile.TemporaryDirectory() as folder:  # `ssl` loads keys only from files
            file = Path(folder) / "tls.pem"
            file.write_bytes(pair.certificate + pair.key)
            self.context.load_cert_chain(file)
        self.shown = pair.certificate
