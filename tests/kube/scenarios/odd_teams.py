"""What one team can give a shared operator: objects that Kubernetes accepts, however odd.

Each case creates its objects in its team's namespace, and then returns what must become of them.
"""

import json
import math
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from parti_common.formats.nesting import NESTING_LEVELS_MAX
from parti_operator import names
from parti_operator.kube import api
from parti_operator.kube.decoding import DEPTH_MAX, VALUES_MAX
from parti_operator.pki.authority import as_data
from parti_operator.pki.certificates import make_authority
from tests.kube.bare_operator import path_of
from tests.kube.operator_objects import TEMPLATE
from tests.kube.testbed.commands import wait_for
from tests.kube.testbed.control_plane import ControlPlane

OTHER = "other"
PRIVATE = "private"  # a Secret of the other team
SECRET_BYTES = 1_000_000
LABELLED = {"labels": {names.CLUSTER_LABEL: "orders"}}
PEM = serialization.Encoding.PEM


class Team(NamedTuple):
    """The namespace that gets the objects of one case."""

    plane: ControlPlane
    namespace: str

    def read(self, kind: api.Kind, name: str = "") -> str:
        return self.plane.call("GET", path_of(kind, self.namespace, name))


class Outcome(NamedTuple):
    """A text that an object of the odd team must come to hold."""

    kind: api.Kind
    name: str
    text: str


def served(text: str = "parti-sidecar", name: str = "orders") -> Outcome:
    return Outcome(api.STATEFUL_SET, name, text)


def told(text: str) -> Outcome:
    return Outcome(api.PARTI_CLUSTER, "orders", text)


def create(team: Team, kind: api.Kind, name: str, *, text: str = "0", **fields) -> None:
    """Create an object, in which `text` replaces the string "TEXT"."""
    metadata = {"name": name, **fields.pop("metadata", {})}
    whole = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, **fields}
    body = json.dumps(whole, separators=(",", ":")).replace('"TEXT"', text)
    team.plane.call("POST", path_of(kind, team.namespace), body)


def cluster(team, name="orders", *, text="0", pod=None, metadata=None, **spec) -> None:
    spec = {"template": {"spec": TEMPLATE["spec"] | (pod or {})}, **spec}
    create(team, api.PARTI_CLUSTER, name, text=text, metadata=metadata or {}, spec=spec)


def items(count: int) -> list[dict[str, object]]:
    rows = [{"name": f"n{number}", "data": {"rules": "TEXT"}} for number in range(count)]
    return [{"set": "tenants", "names": rows}]


def lists(depth: int) -> str:
    return "[" * depth + "]" * depth


def empties(count: int) -> str:
    return f"[{','.join(['{}'] * count)}]"


def deep_items(depth, team):
    cluster(team, items=items(1), text=lists(depth))
    if depth >= DEPTH_MAX:
        return told("spec.items: is nested more than 1,000 levels")
    return served() if depth < NESTING_LEVELS_MAX else told("the limit is 200 levels")


def deep_template(depth, team):
    cluster(team, pod={"unknown": "TEXT"}, text='{"a":' * depth + "0" + "}" * depth)
    return told("field not declared" if depth < DEPTH_MAX else "spec.template: is nested more")


def deep_managed_fields(team):
    entry = {"manager": "m", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1"}
    metadata = LABELLED | {"managedFields": [entry | {"fieldsV1": "TEXT"}]}
    text = '{"f:a":' * 3_000 + "{}" + "}" * 3_000
    create(team, api.CONFIG_MAP, "deep", metadata=metadata, text=text)
    cluster(team)
    return served()


def wide_items(clusters, team):
    for number in range(clusters):
        cluster(team, f"orders-{number}", items=items(140), text=empties(3_000))
    return served(name=f"orders-{clusters - 1}")


def large_items(clusters, team):
    """Each resource has 1 MB in a thousand items with ordinary data."""
    route = {"host": "orders.tenant.example.com", "path": "/api/v1/orders", "limit": 1, "tls": True}
    for number in range(clusters):
        cluster(team, f"orders-{number}", items=items(1_000), text=json.dumps([route] * 10))
    return Outcome(api.PARTI_CLUSTER, f"orders-{clusters - 1}", '"phase":')


def wide_template(count, team):
    cluster(team, pod={"imagePullSecrets": "TEXT"}, text=empties(count))
    return told("duplicate entries")


def many_variables(team):
    env = [{"name": f"V{number}", "value": "x"} for number in range(5_000)]
    cluster(team, pod={"containers": [TEMPLATE["spec"]["containers"][0] | {"env": env}]})
    # Another manager takes the variables over, as a restore does, and changes one of them.
    found = json.loads(
        wait_for(lambda: team.read(api.STATEFUL_SET, "orders"), 60, "the StatefulSet")
    )
    pod = found["spec"]["template"]["spec"]
    pod["containers"][0]["env"][4_999]["value"] = "edited"
    whole = {key: found[key] for key in ("apiVersion", "kind", "spec")}
    given = json.dumps(whole | {"metadata": {"name": "orders", "namespace": team.namespace}})
    team.plane.kubectl("apply", "--server-side", "--force-conflicts", "--filename=-", given=given)
    return served('"V4999","value":"x"')


def wide_pod(team):
    spec = TEMPLATE["spec"] | {"imagePullSecrets": "TEXT"}
    create(team, api.POD, "wide", metadata=LABELLED, spec=spec, text=empties(VALUES_MAX))
    cluster(team)
    return served()


def large_config_maps(count, content, team):
    for number in range(count):
        create(team, api.CONFIG_MAP, f"c{number}", metadata=LABELLED, data={"a": content})
    cluster(team)
    return served()


def large_annotations(team):
    read = (names.FORCE_SPLIT_ANNOTATION, names.SKIP_DRAIN_CHECK_ANNOTATION)
    read += (names.FORCE_NEW_QUORUM_ANNOTATION, names.REFRESH_ANNOTATION)
    cluster(team, metadata={"annotations": dict.fromkeys(read, "9" * 60_000)})
    return served()


def long_event(team):
    """The operator reads a StatefulSet's Events once its pods have been missing for a while."""
    cluster(team)
    found = wait_for(lambda: team.read(api.STATEFUL_SET, "orders"), 60, "the StatefulSet")
    about = {
        "kind": "StatefulSet",
        "namespace": team.namespace,
        "uid": json.loads(found)["metadata"]["uid"],
    }
    message = "create Pod orders-0 in StatefulSet orders failed error: the cause "
    message += 'serviceaccount "' * 60_000
    create(team, api.EVENT, "e", involvedObject=about, reason="FailedCreate", message=message)
    return told("the cause")


def odd_secret_name(name, team):
    """Pods without a StatefulSet tell the operator which Secret the members use."""
    volume = {"name": names.TLS_VOLUME, "projected": {"sources": [{"secret": {"name": name}}]}}
    spec = TEMPLATE["spec"] | {"volumes": [volume]}
    create(team, api.POD, "orders-0", metadata=LABELLED, spec=spec)
    cluster(team)
    return told('"observedGeneration":1')


def odd_names_in_claims(team):
    name = f"../namespaces/{OTHER}/secrets/{PRIVATE}"
    metadata = LABELLED | {"annotations": {"volume.kubernetes.io/selected-node": name}}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = names.data_claim("orders", 0)
    create(team, api.CLAIM, claim, metadata=metadata, spec=spec | {"volumeName": name})
    cluster(team)
    return told('"observedGeneration":1')


def with_secret(files, text, team):
    create(team, api.SECRET, "mine", data=as_data(files()))
    cluster(team, tls={"secretName": "mine"})
    return told(text) if text else served('"name":"mine"')


def signed(name, key, issuer, issuer_key):
    now, day = datetime.now(UTC), timedelta(days=1)
    named = (x509.Name.from_rfc4514_string(f"CN={each}") for each in (issuer, name))
    serial = x509.random_serial_number()
    builder = x509.CertificateBuilder(*named, key.public_key(), serial, now - day, now + day)
    for extension in (
        x509.BasicConstraints(ca=name != "orders", path_length=None),
        x509.SubjectAlternativeName([x509.DNSName(name)]),
    ):
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(issuer_key, hashes.SHA256()).public_bytes(PEM)


def files_of(key, chain, trusted):
    form = (serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return {"tls.crt": chain, "tls.key": key.private_bytes(PEM, *form), "ca.crt": trusted}


def new_key():
    return ec.generate_private_key(ec.SECP384R1())


def large_rsa_key():
    """Return a key of 8,676 bits. Its Mersenne primes spare the minute that a search takes."""
    p, q, e = 2**4_423 - 1, 2**4_253 - 1, 65_537
    d = pow(e, -1, math.lcm(p - 1, q - 1))
    public = rsa.RSAPublicNumbers(e, p * q)
    numbers = rsa.RSAPrivateNumbers(p, q, d, d % (p - 1), d % (q - 1), pow(q, -1, p), public)
    return numbers.private_key(unsafe_skip_rsa_key_validation=True)


def bundle(make_key, count):
    key, root = make_key(), new_key()
    others = b"".join(make_authority(f"{n}", datetime.now(UTC)).certificate for n in range(count))
    return files_of(key, signed("orders", key, "ca", root), others + signed("ca", root, "ca", root))


def namesakes():
    """Return a chain that fills a Secret, whose CAs share one name and whose root is absent."""
    keys = [new_key() for _ in range(SECRET_BYTES // 620)]
    links = (signed("ca", key, "ca", issuer) for key, issuer in pairwise(keys))
    key, other = new_key(), new_key()
    chain = signed("orders", key, "ca", keys[0]) + b"".join(links)
    return files_of(key, chain, signed("ca", other, "ca", other))


def repeated_ca():
    """Return a chain with copies of one CA, through which there are very many paths."""
    key, ca, other = new_key(), new_key(), new_key()
    copies = b"".join(signed("ca", ca, "ca", ca) for _ in range(50))
    return files_of(key, signed("orders", key, "ca", ca) + copies, signed("x", other, "x", other))


ODD_NAMES = (f"../../{OTHER}/secrets/{PRIVATE}", "..", "a?watch=true", "%2e%2e%2fa", "a" * 100_000)
CASES = {
    "items 199 deep": partial(deep_items, 199),  # with the object around them, the limit
    "items 900 deep": partial(deep_items, 900),
    "items 1,100 deep": partial(deep_items, 1_100),
    "items 9,900 deep": partial(deep_items, 9_900),
    "a template 900 deep": partial(deep_template, 900),
    "a template 3,000 deep": partial(deep_template, 3_000),
    "deep managed fields": deep_managed_fields,
    "wide items": partial(wide_items, 1),
    "wide items in three clusters": partial(wide_items, 3),
    "large items in eight clusters": partial(large_items, 8),
    "a wide template": partial(wide_template, VALUES_MAX // 2 - 1_000),
    "5,000 variables": many_variables,
    "a wide pod": wide_pod,
    "100 large ConfigMaps": partial(large_config_maps, 100, "x" * SECRET_BYTES),
    "a ConfigMap of escapes": partial(large_config_maps, 1, "<" * SECRET_BYTES),
    "large annotations": large_annotations,
    "a long Event": long_event,
    **{f"the Secret {name[:30]}": partial(odd_secret_name, name) for name in ODD_NAMES},
    "odd names in claims": odd_names_in_claims,
    "an RSA key and 121 CAs": partial(
        with_secret, partial(bundle, partial(rsa.generate_private_key, 65_537, 2_048), 120), ""
    ),
    "a large RSA key and 1,700 CAs": partial(
        with_secret, partial(bundle, large_rsa_key, 1_700), ""
    ),
    "CAs of one name": partial(with_secret, namesakes, "ca.crt"),
    "copies of one CA": partial(with_secret, repeated_ca, "ca.crt"),
}
