"""The operator runs the cert-manager example, and reports the faults of a user's Secret."""

import asyncio
import codecs
from datetime import UTC, datetime

import jsonschema
import pytest

from parti_operator.kube.api import SECRET
from parti_operator.pki.authority import digest_of
from parti_operator.pki.certificates import authorities_of
from tests.charts import crd
from tests.parti_operator.encryption_helpers import ENCRYPTED, begun, mounted, secret, settled
from tests.parti_operator.tls_harness import TlsRig
from tests.support.cert_manager import MEMBERS, CertManager, example

SPEC = example("PartiCluster")["orders"]


def now(rig: TlsRig) -> datetime:
    return datetime.fromtimestamp(rig.certificates_ms() // 1000, UTC)


def message(rig: TlsRig) -> str:
    rows = rig.status().get("conditions", ())
    return next((row["message"] for row in rows if row["type"] == "Encrypted"), "")


def store(rig: TlsRig, files: dict[str, bytes]) -> None:
    if rig.kube.find(SECRET, "shop", MEMBERS):
        rig.kube.remove(SECRET, "shop", MEMBERS)
    rig.kube.put(secret(MEMBERS, files))


def without_intermediate(files: dict[str, bytes]) -> dict[str, bytes]:
    return files | {"tls.crt": authorities_of(files["tls.crt"])[0]}


def presented(rig: TlsRig) -> set[bytes]:
    """Return the certificates that the operator presents to the members."""
    identities = map(rig.identities.of, rig.harness.files)
    return {identity.certificate if identity else b"" for identity in identities}


async def begun_with_the_example(rig: TlsRig) -> CertManager:
    await rig.operator()
    issuer = CertManager(now(rig))
    store(rig, issuer.secrets[MEMBERS])
    rig.create(tls=SPEC["tls"])
    await settled(rig)
    return issuer


def test_the_examples_cluster_fits_the_crd() -> None:
    jsonschema.Draft4Validator(crd.schema()).validate({"spec": SPEC})
    assert list(crd.unknown_fields({"spec": SPEC}, crd.schema())) == []


@pytest.mark.slow
def test_a_cluster_with_an_intermediate_ca_bootstraps_and_renews() -> None:
    rig = TlsRig()

    async def script() -> None:
        issuer = await begun_with_the_example(rig)
        issuer.renew(now(rig))
        chain = issuer.secrets[MEMBERS]["tls.crt"]
        store(rig, issuer.secrets[MEMBERS])
        await rig.until(lambda: presented(rig) == {chain}, "the operator has the new chain", 150)
        await asyncio.sleep(61)
        loaded = {each.tls.certificate for each in rig.harness.sidecars.processes.values()}
        assert loaded == {digest_of(chain)}
        assert (rig.condition(), rig.harness.apart) == (ENCRYPTED, [])
        assert rig.harness.modes == ["require"]

    rig.play(script)


def test_a_new_cluster_reports_an_absent_secret_and_then_its_fault() -> None:
    rig = TlsRig()

    async def script() -> None:
        await rig.operator()
        files = CertManager(now(rig)).secrets[MEMBERS]
        rig.create(tls=SPEC["tls"])
        await rig.until(lambda: rig.condition() == ("False", "SecretMissing"), "reported")
        assert MEMBERS in message(rig)
        store(rig, without_intermediate(files))
        await rig.until(lambda: rig.condition() == ("False", "SecretInvalid"), "reported")
        assert "Example intermediate CA" in message(rig)

    rig.play(script)


@pytest.mark.slow
def test_the_operator_keeps_its_certificate_while_the_secret_is_faulty() -> None:
    rig = TlsRig()

    async def script() -> None:
        files = (await begun_with_the_example(rig)).secrets[MEMBERS]
        store(rig, without_intermediate(files))
        await rig.until(lambda: rig.condition() == ("False", "SecretInvalid"), "reported", 150)
        assert (presented(rig), rig.condition("Ready")[0]) == ({files["tls.crt"]}, "True")
        marked = {name: codecs.BOM_UTF8 + content for name, content in files.items()}
        store(rig, marked)
        await settled(rig)
        assert presented(rig) == {files["tls.crt"]}  # gRPC rejects the byte order mark

    rig.play(script)


@pytest.mark.slow
def test_a_running_cluster_does_not_switch_to_an_expired_secret_and_reports_why() -> None:
    rig = TlsRig()

    async def script() -> None:
        await begun(rig)
        expired = CertManager(datetime(2001, 1, 1, tzinfo=UTC)).secrets[MEMBERS]
        store(rig, expired)
        rig.change(tls=SPEC["tls"])
        await asyncio.sleep(100)
        assert (mounted(rig), rig.harness.modes) == ({"orders-parti-tls"}, ["require"])
        assert "expired at 2001-04-01" in message(rig)

    rig.play(script)
