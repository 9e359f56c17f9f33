"""A Secret's files are checked once, off the event loop if they are large."""

import base64
import threading
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from parti_operator.kube.api import SECRET
from parti_operator.pki import findings, user_files
from parti_operator.pki.authority import Authority
from parti_operator.pki.certificates import issue, load_key, make_authority
from parti_operator.pki.cluster_secrets import CertificateSecrets
from tests.parti_operator.defaults import particluster
from tests.parti_operator.encryption_helpers import secret
from tests.parti_operator.memory_kube import MemoryKube

NOW = datetime(2030, 1, 1, tzinfo=UTC)
CA = make_authority("company", NOW - timedelta(days=1))
LEAF = issue(CA, NOW + timedelta(hours=2), dns=["orders"], days=1)  # valid from 1 h to 26 h
FILES = {"tls.crt": LEAF.certificate, "tls.key": LEAF.key, "ca.crt": CA.certificate}


@pytest.fixture
def checks(monkeypatch):
    """The thread of each check of a user's files."""
    threads = []

    def counted(files, now):
        threads.append(threading.current_thread())
        return user_files.fault_of(files, now)

    monkeypatch.setattr(findings, "fault_of", counted)
    return threads


async def test_a_secret_is_checked_again_only_if_its_files_or_their_validity_change(checks):
    kube, resource, now = MemoryKube(0), particluster(), NOW
    resource["spec"]["tls"] = {"secretName": "mine"}
    kube.put(secret("mine", FILES))

    def wall_ms():
        return int(now.timestamp() * 1000)

    secrets = CertificateSecrets(
        kube, Authority(kube, namespace="parti", name="ca", wall_ms=wall_ms), wall_ms
    )
    for hours, changed, problem, count in (
        (0, {}, "not valid before", 1),
        (0.9, {}, "not valid before", 1),
        (1.1, {}, "", 2),
        (25, {}, "", 2),
        (25, {"tls.key": CA.key}, "not the key", 3),
        (25, {}, "", 4),
        (26.1, {}, "expired", 5),
        (25, {}, "", 6),  # the clock was set back
    ):
        now = NOW + timedelta(hours=hours)
        kube.edit(SECRET, "shop", "mine", secret("mine", FILES | changed))
        found = (await secrets.observe(resource, "mine", live=True)).given.problem
        assert (problem in found, bool(found), len(checks)) == (True, bool(problem), count), hours
    assert set(checks) == {threading.current_thread()}


@pytest.mark.parametrize("first_ms", [-1_000, -1, 0, 1, 500, 999, 1_000, 1_500])
@pytest.mark.parametrize("edge", ["not_valid_before_utc", "not_valid_after_utc"])
@pytest.mark.parametrize("name", ["ca.crt", "tls.crt"])
async def test_a_kept_result_equals_a_new_check_around_each_date(name, edge, first_ms):
    moment = getattr(x509.load_pem_x509_certificate(FILES[name]), edge)
    leaf = issue(CA, moment - timedelta(days=1), dns=["orders"]) if name == "ca.crt" else LEAF
    files, known = FILES | {"tls.crt": leaf.certificate, "tls.key": leaf.key}, None
    for after_ms in (first_ms, first_ms + 1, 60_000):
        now = moment + timedelta(milliseconds=after_ms)
        known = await findings.findings_of(files, now, known, is_users=True)
        assert known.problem == user_files.fault_of(files, now), after_ms
    assert ("expired" in known.problem) == (edge == "not_valid_after_utc")


async def test_a_bundle_is_checked_in_a_thread(checks):
    others = b"".join(make_authority(f"public {n}", NOW).certificate for n in range(120))
    files = FILES | {"ca.crt": others + CA.certificate}
    found = await findings.findings_of(files, NOW + timedelta(hours=2), None, is_users=True)
    assert (found.problem, found.issuer, len(found.authorities)) == ("", found.authorities[-1], 121)
    assert threading.current_thread() not in checks


def test_the_work_for_a_long_chain_is_bounded(monkeypatch):
    calls = []
    monkeypatch.setattr(user_files, "is_signed_by", lambda *pair: not calls.append(pair))
    files = FILES | {"tls.crt": LEAF.certificate + CA.certificate * 100}
    files["ca.crt"] = make_authority("other", NOW - timedelta(days=2)).certificate
    assert "is not in ca.crt" in user_files.fault_of(files, NOW + timedelta(hours=2))
    assert len(calls) <= 400


@pytest.mark.slow
def test_damaged_rsa_keys_are_refused_as_by_the_librarys_own_validation():
    key = rsa.generate_private_key(65_537, 1_024)
    pem, der = serialization.Encoding.PEM, serialization.Encoding.DER
    form = (serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
    whole = key.private_bytes(der, *form)

    def is_loaded(load, content):
        try:
            load(content)
        except ValueError:
            return False
        return True

    assert is_loaded(load_key, key.private_bytes(pem, *form))
    for at in range(len(whole)):
        damaged = whole[:at] + bytes([whole[at] ^ 2]) + whole[at + 1 :]
        text = b"-----BEGIN RSA PRIVATE KEY-----\n%b-----END RSA PRIVATE KEY-----\n"
        text %= base64.encodebytes(damaged)
        expected = is_loaded(lambda each: serialization.load_pem_private_key(each, None), text)
        assert is_loaded(load_key, text) == expected, at
