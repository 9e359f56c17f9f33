"""A released cluster with TLS is upgraded by Helm under load, and then gets an Ingress's Secret."""

from __future__ import annotations

import json

import pytest

from tests.kube.scenarios.clients import DEADLINE_S, PATIENT
from tests.kube.scenarios.encryption import encrypted, mode
from tests.kube.scenarios.fleet import CHART, images_of
from tests.kube.scenarios.objects import NAME
from tests.kube.scenarios.server_fleet import released_fleet
from tests.parti_operator.encryption_helpers import public_certificate
from tests.parti_operator.tls_harness import sources_of
from tests.released.programs import LAST_VERSION, RELEASES

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.external, pytest.mark.timeout(1_200)]
KINDS = "statefulset,pod,pvc,service,configmap,secret,pdb,networkpolicy"
FORMER = f"{NAME}-tls"
# The releases after 0.6 are alike here, so the last one stands for them.
SECRETS = {"0.6.0": FORMER, LAST_VERSION: f"{NAME}-parti-tls"}


@pytest.fixture(scope="module", params=SECRETS)
def version(request):
    return request.param


@pytest.fixture(scope="module")
def fleet(version, cluster, api, images, table, tmp_path_factory):
    with released_fleet(RELEASES[version], cluster, api, images, table, tmp_path_factory) as found:
        yield found[:2]


def objects(harness):
    return set(harness.kubectl("get", KINDS, "--output=name").split())


def mounted(harness):
    return {sources_of(pod)[0] for pod in harness.pods()}


def test_the_upgrade_fails_no_message_and_changes_no_name(fleet, version, images):
    installed, harness = fleet
    harness.apply(networkPolicy={"enabled": True}, **PATIENT)
    harness.wait_whole(DEADLINE_S)
    harness.wait("TLS", lambda: encrypted(harness)[0] == "True")
    before = objects(harness)
    assert (images_of(harness), mounted(harness)) == ({installed.former}, {SECRETS[version]})
    with harness.scenario(f"helm upgrade from {version} with TLS", graceful=True):
        installed.helm("upgrade", "parti", CHART, "--reuse-values")
        harness.wait("new sidecars", lambda: images_of(harness) == {images.sidecar}, DEADLINE_S)
    assert (objects(harness), mounted(harness)) == (before, {SECRETS[version]})
    assert encrypted(harness)[0] == "True"


def test_common_labels_replace_no_pod_of_an_upgraded_cluster(fleet):
    _, harness = fleet
    before, unlabelled = harness.processes(), f"--selector=parti.dev/cluster={NAME},!team"
    with harness.scenario("common labels after the upgrade", graceful=True):
        harness.change(commonMetadata={"labels": {"team": "shop"}})
        kinds = KINDS.replace("pod,", "")
        harness.wait("the labels", lambda: not harness.kubectl.items(kinds, unlabelled))
    assert harness.processes() == before


def test_the_pods_leave_their_secret_to_an_ingress(fleet, version):
    if SECRETS[version] != FORMER:
        pytest.skip("only clusters from before 0.7 have a Secret with the name of an Ingress's")
    _, harness = fleet
    data = public_certificate()

    def has_moved():
        assert mode(harness) == "require"
        return mounted(harness) == {f"{NAME}-parti-tls"}

    with harness.scenario("another tool overwrites the members' Secret", graceful=True):
        harness.kubectl("patch", "secret", FORMER, f"--patch={json.dumps({'data': data})}")
        # Any change makes the operator read its Secrets, which it otherwise does once an hour.
        harness.change(networkPolicy={"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]})
        harness.wait("the other Secret", has_moved, DEADLINE_S)
    assert data.items() <= harness.child("api/v1", "secrets", FORMER)["data"].items()
    assert "'app': 'web'" in str(harness.kubectl.json("networkpolicy", NAME)["spec"]["ingress"])
