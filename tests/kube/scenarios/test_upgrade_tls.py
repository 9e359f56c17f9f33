"""A released cluster with TLS is upgraded by Helm under load."""

import pytest

from parti_operator import names
from tests.kube.scenarios.clients import DEADLINE_S, PATIENT
from tests.kube.scenarios.encryption import encrypted
from tests.kube.scenarios.fleet import CHART, images_of
from tests.kube.scenarios.objects import NAME
from tests.kube.scenarios.server_fleet import released_fleet
from tests.parti_operator.tls_harness import sources_of
from tests.released.programs import LAST_VERSION

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.external, pytest.mark.timeout(1_200)]
KINDS = "statefulset,pod,pvc,service,configmap,secret,pdb,networkpolicy"
SECRET = f"{NAME}-parti-tls"


@pytest.fixture(scope="module")
def fleet(cluster, api, images, table, tmp_path_factory):
    with released_fleet(cluster, api, images, table, tmp_path_factory) as found:
        yield found[:2]


def objects(harness):
    """Return the names of the objects, except the settings that are named after their hash."""
    found = harness.kubectl("get", KINDS, "--output=name").split()
    return {name for name in found if not name.startswith(f"configmap/{NAME}-sidecar-")}


def mounted(harness):
    return {sources_of(pod)[0] for pod in harness.pods()}


def test_the_upgrade_fails_no_message_and_changes_no_name(fleet, images):
    installed, harness = fleet
    harness.apply(networkPolicy={"enabled": True}, **PATIENT)
    harness.wait_whole(DEADLINE_S)
    harness.wait("TLS", lambda: encrypted(harness)[0] == "True")
    before = objects(harness)
    assert (images_of(harness), mounted(harness)) == ({installed.former}, {SECRET})
    with harness.scenario(f"helm upgrade from {LAST_VERSION} with TLS", graceful=True):
        installed.helm("upgrade", "parti", CHART, "--reuse-values")
        harness.wait("new sidecars", lambda: images_of(harness) == {images.sidecar}, DEADLINE_S)
    assert (objects(harness), mounted(harness)) == (before, {SECRET})
    assert encrypted(harness)[0] == "True"


def test_common_labels_replace_no_pod_of_an_upgraded_cluster(fleet):
    """The first ConfigMap is no longer written once the settings have changed, so it gets none."""
    _, harness = fleet
    before, selector = harness.processes(), f"--selector=parti.dev/cluster={NAME},!team"
    volumes = {each["name"]: each for each in harness.pods()[0]["spec"]["volumes"]}
    unread = {names.config_map(NAME)} - {volumes[names.CONFIG_VOLUME]["configMap"]["name"]}

    def unlabelled():
        return harness.kubectl("get", KINDS.replace("pod,", ""), selector, "--output=name").split()

    with harness.scenario("common labels after the upgrade", graceful=True):
        harness.change(commonMetadata={"labels": {"team": "shop"}})
        harness.wait("the labels", lambda: unlabelled() == [f"configmap/{x}" for x in unread])
    assert harness.processes() == before
