"""How the webhook patches or rejects a pod that requests a sender, as in senders.md."""

import pytest

from parti_operator import names
from parti_operator.children import network_policy, pod_template
from parti_sidecar.config.settings import Role
from tests.parti_operator.defaults import SIDECAR_IMAGE, TEMPLATE, cluster_spec
from tests.parti_operator.injection.reviews import answer, injected, pod, running, settings
from tests.parti_operator.kubernetes_schemas import validate


@pytest.mark.parametrize(
    ("ip", "address"), [("10.0.0.9", "10.0.0.9:5101"), ("fd::9", "[fd::9]:5101")]
)
def test_the_sidecar_joins_the_cluster_as_a_sender(ip: str, address: str) -> None:
    made = injected(running(ip=ip), pod())
    config = settings(made, ip)
    assert (config.role, config.cluster_id, config.tls_dir) == (Role.SENDER, "kept", "")
    assert config.advertise_address == address
    assert "orders-peers.shop.svc:5101" in config.join
    assert made["spec"]["initContainers"][0]["image"] == SIDECAR_IMAGE


def test_the_sender_gets_the_members_settings_but_not_their_worker_settings() -> None:
    env = [{"name": "PARTI_PAYLOAD_BYTES_MAX", "value": "99"}, {"name": "TOKEN", "value": "x"}]
    made = injected(running(http={"port": 80}, sidecar={"env": env}), pod())
    assert (settings(made).payload_bytes_max, settings(made).worker_url) == (99, "")
    assert "TOKEN" not in str(made)


def test_only_the_sidecar_mounts_the_certificate_and_the_pods_fields_are_kept() -> None:
    own = {
        "initContainers": [{"name": "migrate", "image": "a"}],
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "imagePullSecrets": [{"name": "own"}],
    }
    template = {"spec": {**TEMPLATE["spec"], "imagePullSecrets": [{"name": "parti"}]}}
    made = injected(running(secret="orders-tls", template=template), pod(**own))
    validate(made)
    assert {field: [each["name"] for each in made["spec"][field]] for field in own} == {
        "initContainers": ["parti-sidecar", "migrate"],
        "volumes": ["scratch", "parti-data", "parti-tls"],
        "imagePullSecrets": ["own", "parti"],
    }
    assert settings(made).tls_dir == names.TLS_MOUNT
    assert list(made["metadata"]["annotations"].values()) == ["orders", "parti-data"]
    [application] = made["spec"]["containers"]
    assert "volumeMounts" not in application
    assert {row["name"] for row in application["env"]} >= {"PARTI_ADDRESS", "PARTI_URL"}


def test_init_containers_get_the_senders_addresses_unless_they_set_their_own() -> None:
    own = {"name": "PARTI_ADDRESS", "value": "elsewhere:1"}
    made = injected(running(), pod(initContainers=[{"name": "seed", "image": "a", "env": [own]}]))
    variables = made["spec"]["initContainers"][1]["env"]
    assert {"name": "PARTI_URL", "value": names.HTTP_URL} in variables
    assert [row for row in variables if row["name"] == own["name"]] == [own]


def test_the_network_policy_admits_the_sender_and_no_service_selects_it() -> None:
    labels = injected(running(), pod())["metadata"]["labels"]
    assert labels == {"app": "web", names.SENDER_LABEL: "orders"}
    peers = network_policy(cluster_spec())["spec"]["ingress"][0]["from"]
    assert any(each["podSelector"]["matchLabels"].items() <= labels.items() for each in peers)


def test_pods_without_the_annotation_or_with_a_sidecar_are_not_patched() -> None:
    for asked in ({**pod(), "metadata": {}}, injected(running(), pod())):
        assert answer(running(), asked) == {"uid": "u", "allowed": True}


def test_a_pod_that_cannot_have_a_sender_is_refused_with_the_cause() -> None:
    member = pod_template(cluster_spec(template=pod()))
    port = pod(containers=[{"name": "web", "ports": [{"containerPort": 5100}]}])
    remote = {**pod(), "metadata": {"annotations": {names.SEND_TO_ANNOTATION: "shop/orders"}}}
    for words, response in {
        "'shop/orders': NAMESPACE/NAME is not supported": answer(running(), remote, "other"),
        "other has no PartiCluster 'orders'": answer(running(), pod(), "other"),
        "not running yet": answer(running(ip=""), pod()),
        "hostNetwork": answer(running(), pod(hostNetwork=True)),
        "5100 is a port of the sidecar": answer(running(), port),
        "already has a sidecar": answer(running(), member),
    }.items():
        assert not response["allowed"]
        assert words in response["status"]["message"]


def test_a_sender_pod_that_is_restored_into_another_namespace_is_refused() -> None:
    made = injected(running(), pod())
    assert answer(running(), made)["allowed"]
    refusal = answer(running(), made, "drill")
    assert not refusal["allowed"]
    assert "copy from another namespace" in refusal["status"]["message"]
