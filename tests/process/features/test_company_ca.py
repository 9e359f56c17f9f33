"""Real sidecars and the CLI use the Secrets of the cert-manager example."""

import asyncio
from hashlib import sha256
from pathlib import Path

import pytest

from parti_operator.pki.certificates import authorities_of
from parti_proto import admin_pb2
from tests.process.features.tls_helpers import ready_with
from tests.process.pods import join_flags, pods, wait_voters
from tests.support.cert_manager import ADMIN, MEMBERS, CertManager, write

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]


async def test_a_cluster_with_an_intermediate_ca_bootstraps_and_renews(tmp_path: Path) -> None:
    issuer = CertManager()
    files = write(tmp_path / "members", issuer.secrets[MEMBERS])
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2") as members:
        await ready_with(members, files)
        await wait_voters(members[0], 3)
        issuer.renew()
        write(files, issuer.secrets[MEMBERS])
        digest = sha256(issuer.secrets[MEMBERS]["tls.crt"]).hexdigest()
        for pod in members:
            await pod.wait(
                lambda pod=pod: pod.status().tls.certificate_sha256 == digest,
                lambda: "has the old chain",
            )
        members[2].kill()  # so that it needs new handshakes with both other members
        members[2].start(*join_flags(members), "--cluster-id", "uid", "--tls-dir", str(files))
        await members[2].wait_state("ready")
        members[2].shown = str(write(tmp_path / "admin", issuer.secrets[ADMIN]))
        await asyncio.to_thread(members[2].call, "Move", admin_pb2.MoveRequest(partition=1))


async def test_an_intermediate_ca_can_be_trusted_without_its_root(tmp_path: Path) -> None:
    """cert-manager writes this `ca.crt` if its issuer's Secret lacks the root."""
    files = CertManager().secrets[MEMBERS]
    _leaf, intermediate = authorities_of(files["tls.crt"])
    async with pods(tmp_path, "pod-0", "pod-1") as members:
        await ready_with(members, write(tmp_path / "members", files | {"ca.crt": intermediate}))
