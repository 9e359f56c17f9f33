"""Encrypted clusters, and edits of their Secrets, for the operator's tests."""

from datetime import UTC, datetime

from parti_operator import names
from parti_operator.kube.api import (
    CONFIG_MAP,
    POD,
    SECRET,
    STATEFUL_SET,
    Kind,
    Object,
)
from parti_operator.pki.authority import as_data
from parti_operator.pki.certificates import (
    issue,
    make_authority,
)
from tests.parti_operator.rig import OperatorRun, wall_ms
from tests.parti_operator.tls_harness import CA, TlsRig, sources_of

ENCRYPTED = ("True", "Encrypted")


def uids(rig: TlsRig) -> set[str]:
    return {pod["metadata"]["uid"] for pod in rig.kube.all(POD)}


async def settled(rig: TlsRig, within_s: float = 600) -> None:
    await rig.until(lambda: rig.is_settled(3) and rig.condition() == ENCRYPTED, "so", within_s)


async def begun(rig: TlsRig) -> OperatorRun:
    run = await rig.operator()
    rig.create()
    await settled(rig)
    return run


def ask_for_another_ca(rig: TlsRig) -> None:
    annotation = {"metadata": {"annotations": {names.RENEW_CA_ANNOTATION: "true"}}}
    rig.kube.edit(SECRET, "parti", CA, annotation)


def secret(name: str, files: dict[str, bytes]) -> Object:
    about = {"name": name, "namespace": "shop"}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": about, "data": as_data(files)}


def user_secret(dns: str = "orders.example.com") -> Object:
    now = datetime.fromtimestamp(wall_ms() / 1000, UTC)
    ca = make_authority("user CA", now)
    made = issue(ca, now, dns=[dns])
    files = {"tls.crt": made.certificate, "tls.key": made.key, "ca.crt": ca.certificate}
    return secret("mine", files)


def secrets_of_one_ca(*names: str) -> list[Object]:
    """Return a Secret for each name. The one called `renamed` has another DNS name."""
    now = datetime.fromtimestamp(wall_ms() / 1000, UTC)
    ca = make_authority("user CA", now)
    pairs = {
        name: issue(ca, now, dns=["other.example" if name == "renamed" else "orders.example"])
        for name in names
    }
    return [
        secret(name, {"tls.crt": made.certificate, "tls.key": made.key, "ca.crt": ca.certificate})
        for name, made in pairs.items()
    ]


def degraded(rig: TlsRig) -> tuple[str, str]:
    """Return the reason and message of the condition Degraded."""
    rows = (row for row in rig.status().get("conditions", ()) if row["type"] == "Degraded")
    return next(((row["reason"], row["message"]) for row in rows), ("", ""))


def mounted(rig: TlsRig) -> set[str]:
    return {sources_of(pod)[0] for pod in rig.kube.all(POD)}


MODE = names.tls_mode("orders")


def delete(rig: TlsRig) -> None:
    rig.kube.remove(STATEFUL_SET, "shop", "orders")


def orphan(rig: TlsRig) -> None:
    """Delete the StatefulSet like `kubectl delete --cascade=orphan`."""
    for pod in rig.pods():
        rig.kube.edit(POD, "shop", pod, {"metadata": {"ownerReferences": None}})
    delete(rig)


def modes_written(rig: TlsRig) -> list[str]:
    """Return a list to which every TLS mode written from now on is appended."""
    modes: list[str] = []

    def see(kind: Kind, object_: Object, _event: str) -> None:
        if kind == CONFIG_MAP and object_["metadata"]["name"] == MODE:
            modes.append(object_["data"]["mode"])

    rig.kube.on_write.append(see)
    return modes


def public_certificate():
    """Return the data that cert-manager writes for an Ingress."""
    now = datetime.now(UTC)
    made = issue(make_authority("public CA", now), now, dns=["shop.example.com"])
    return as_data({"tls.crt": made.certificate, "tls.key": made.key})
