"""Without a default storage class, each remedy in the status leads to a serving cluster."""

import re

import pytest

from tests.kube.scenarios.clients import DEADLINE_S, PATIENT
from tests.kube.scenarios.console import Pasted
from tests.kube.scenarios.manual_steps import paste
from tests.kube.scenarios.objects import NAME, container, parti_cluster
from tests.kube.testbed.api import STORAGE_SHARED

pytestmark = [pytest.mark.slow_on_kube, pytest.mark.timeout(600)]
DEFAULT = "storageclass.kubernetes.io/is-default-class"


@pytest.fixture(autouse=True)
def _no_default_class(harness):
    harness.cluster.nodes()  # skips unless on a testbed: never change a user's classes
    annotate = ("annotate", "--overwrite", "storageclass", STORAGE_SHARED)
    harness.kubectl(*annotate, f"{DEFAULT}=false")
    yield
    harness.kubectl(*annotate, f"{DEFAULT}=true")
    harness.kubectl("delete", "particluster,pvc", "--all", deadline_s=DEADLINE_S)


def create(harness, **storage):
    template = {"spec": {"containers": [container("app", harness.images.demo)]}}
    spec = {"replicas": 1, "voters": 1, "template": template, "storage": storage, **PATIENT}
    harness.kubectl.apply(parti_cluster("", spec))


def advice(harness, verb):
    """Wait until the status has a command with this verb, and return it."""

    def commands():
        quoted = re.findall(r"`(kubectl [^`]+)`", str(harness.status().get("conditions")))
        return [command for command in quoted if verb in command]

    harness.wait("the advice", commands, DEADLINE_S)
    return Pasted(commands()[0].replace("CLASS", STORAGE_SHARED), ())


def test_a_class_is_made_the_default(harness, tmp_path):
    create(harness)
    paste(advice(harness, "annotate"), harness.kubectl, tmp_path)
    harness.wait_whole(DEADLINE_S)


def test_the_cluster_is_created_again_with_a_class(harness, tmp_path):
    create(harness)
    paste(advice(harness, "delete"), harness.kubectl, tmp_path)
    create(harness, className=STORAGE_SHARED)
    harness.wait_whole(DEADLINE_S)


def test_claims_without_a_class_that_were_left_behind_are_replaced(harness, tmp_path):
    create(harness)
    harness.wait("a claim", harness.claims)
    harness.kubectl("delete", "particluster", NAME)
    create(harness, className=STORAGE_SHARED)
    paste(advice(harness, "delete"), harness.kubectl, tmp_path)
    harness.wait_whole(DEADLINE_S)
