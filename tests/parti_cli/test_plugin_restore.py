"""`kubectl parti restore` and `adopt`, against a model of the API server and the operator."""

from __future__ import annotations

import asyncio
import json
import os
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from copy import deepcopy
from functools import partial, partialmethod

import pytest
import yaml
from click.testing import CliRunner

from parti.entities.stores import Fence, store_at
from parti_cli.errors import CliError
from parti_cli.kube import restore
from parti_cli.kube.kubectl import PARTI_CLUSTERS, Kubectl
from parti_cli.plugin import plugin
from parti_operator import names
from tests.parti_cli.test_backup import FILE

FROM_GIT = {"url": "s3://bucket/orders", "optional": True}
TEMPLATE = {"spec": {"containers": [{"name": "app", "image": "shop"}]}}
MANIFEST = {
    "apiVersion": "parti.dev/v1alpha1",
    "kind": "PartiCluster",
    "metadata": {"name": "orders", "namespace": "shop", "annotations": {"team": "a"}},
    "spec": {"partitions": 64, "template": TEMPLATE},
}
OTHER_CLAIMS = ["cache-orders-0", "parti-data-orders-eu-0"]


class Api:
    """Answers kubectl's commands. The first pod is replaced once, after the first upload."""

    def __init__(self):
        self.cluster = deepcopy(MANIFEST)
        self.cluster["metadata"] |= {"uid": "old", "resourceVersion": "7"}
        self.cluster["metadata"]["annotations"][names.FORCE_SPLIT_ANNOTATION] = "64"
        self.cluster["status"] = {"clusterID": "old", "selector": "a=b"}
        self.claims = [names.data_claim("orders", 0), names.data_claim("orders", 1), *OTHER_CLAIMS]
        self.uploads, self.patches, self.namespaces = [], [], set()
        self.invalid = self.refusal = ""
        self.environment = {}

    def pod(self):
        running = [{"name": name, "state": {"running": {}}} for name in self.environment]
        sidecar = [{"name": names.SIDECAR_CONTAINER, "state": {"running": {}}}]
        return {
            "metadata": {"name": "orders-0", "uid": f"pod-{bool(self.uploads)}"},
            "status": {"initContainerStatuses": sidecar, "containerStatuses": running},
        }

    def text(self, kubectl, verb, *rest, stdin=None, **_):
        self.namespaces.add(kubectl.namespace)
        found = getattr(self, verb)(*rest, **({} if stdin is None else {"stdin": stdin.read()}))
        return "" if found is None else json.dumps(found)

    def get(self, kind, *rest):
        if kind == "pods":
            return {"items": [self.pod()]} if "-l" in rest else self.pod()
        claims = {"items": [{"metadata": {"name": name}} for name in self.claims]}
        return self.cluster if kind == PARTI_CLUSTERS else claims

    def create(self, *options, stdin):
        if self.invalid or self.cluster:
            raise CliError(self.invalid or "Error from server (AlreadyExists)")
        if "--dry-run=server" not in options:
            assert self.claims == OTHER_CLAIMS
            missing = f"restore: cannot read {restore.UPLOAD_PATH}"
            status = {"conditions": [{"type": "Degraded", "message": missing}]}
            self.cluster = {**json.loads(stdin), "status": status}

    def delete(self, kind, *rest):
        self.cluster = None if kind == PARTI_CLUSTERS else self.cluster
        self.claims = [name for name in self.claims if name not in rest]

    def patch(self, *arguments):
        self.patches.append(json.loads(arguments[-1].removeprefix("--patch=")))

    def exec(self, *arguments, stdin=None):
        if stdin is None:
            container = arguments[1].removeprefix("--container=")
            environment = os.environ | self.environment[container]
            subprocess.run(
                [sys.executable, *arguments[4:]], env=environment, timeout=90, check=True
            )
            return
        assert arguments[-1] == f"{names.BACKUP_MOUNT}/{names.UPLOADED_BACKUP}"
        self.uploads.append(stdin)
        if self.refusal:
            self.cluster["status"]["conditions"][0]["message"] = self.refusal
        elif len(self.uploads) == 2:
            self.cluster["status"]["clusterID"] = "new"


@pytest.fixture
def api(monkeypatch, tmp_path):
    model = Api()
    monkeypatch.setattr(Kubectl, "text", partialmethod(partial(model.text)))
    monkeypatch.setattr(restore, "POLL_S", 0)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "saved").write_bytes(FILE)
    return model


def run(*arguments, typed=None):
    return CliRunner().invoke(plugin, arguments, typed, catch_exceptions=False)


@pytest.mark.parametrize("own", [None, FROM_GIT])
def test_an_existing_cluster_is_replaced_and_gets_its_own_restore_field_back(api, tmp_path, own):
    api.cluster["spec"]["restore"] = own
    assert run("restore", "orders", "saved", typed="y\n").exit_code == 0
    assert (api.cluster["metadata"], api.claims) == (MANIFEST["metadata"], OTHER_CLAIMS)
    spec = {"partitions": 8, "template": TEMPLATE, "restore": {"upload": True}}
    assert (api.cluster["spec"], api.uploads) == (spec, [FILE, FILE])
    assert api.patches == [{"spec": {"restore": own and {**own, "upload": None}}}]
    assert not list(tmp_path.glob("*.yaml"))


def test_a_lost_cluster_is_created_from_its_manifest_without_a_question(api, tmp_path):
    api.cluster, api.claims = None, OTHER_CLAIMS
    assert "-f" in run("restore", "orders", "saved").stderr
    api.namespaces.clear()
    (tmp_path / "all.yaml").write_text(yaml.safe_dump_all([{"kind": "Secret"}, None, MANIFEST]))
    assert run("restore", "orders", "saved", "-f", "all.yaml").exit_code == 0
    assert (api.cluster["status"]["clusterID"], api.namespaces) == ("new", {"shop"})


@pytest.mark.parametrize(
    ("data", "spec", "invalid", "typed", "cause"),
    [
        (FILE[:-1], {}, "", "y", "truncated"),
        (FILE, {}, "unknown field upload", "y", "unknown field"),
        (FILE, {}, "", "n", "Aborted"),
        (FILE, {"storage": {"ephemeral": True}}, "", "y", "ephemeral"),
        (FILE, {"paused": True}, "", "y", "paused"),
        (
            FILE,
            {"volumeClaimTemplates": [{}], "storage": {"retention": {"whenDeleted": "Delete"}}},
            "",
            "y",
            "volumeClaimTemplates",
        ),
    ],
    ids=["bad backup", "refused spec", "declined", "ephemeral", "paused", "own volumes"],
)
def test_nothing_is_deleted_if_the_restore_cannot_work(
    api, tmp_path, data, spec, invalid, typed, cause
):
    (tmp_path / "saved").write_bytes(data)
    api.cluster["spec"] |= spec
    api.invalid = invalid
    result = run("restore", "orders", "saved", typed=typed)
    assert (result.exit_code, cause in result.stderr) == (1, True)
    assert (api.cluster["metadata"]["uid"], len(api.claims)) == ("old", 4)


def test_the_sidecars_refusal_ends_the_wait(api):
    api.refusal = "restore: the backup holds 9 bytes, but kv_bytes_max is 8"
    result = run("restore", "orders", "saved", "--yes")
    assert (result.exit_code, api.refusal in result.stderr) == (1, True)


def test_a_refused_restore_can_be_repeated_with_the_saved_spec(api, tmp_path):
    api.cluster["spec"]["restore"] = FROM_GIT
    api.refusal = "restore: the backup is ahead of this machine's clock"
    assert run("restore", "orders", "saved", "--yes").exit_code == 1
    [copy] = tmp_path.glob("*.yaml")
    api.refusal, api.uploads = "", []
    assert run("restore", "orders", "saved", "--yes", "-f", str(copy)).exit_code == 0
    assert api.patches == [{"spec": {"restore": {**FROM_GIT, "upload": None}}}]


def test_the_spec_survives_a_failure_after_the_deletion(api, tmp_path, monkeypatch):
    delete = api.delete

    def delete_and_fail(*arguments):
        delete(*arguments)
        api.invalid = "the connection was refused"

    monkeypatch.setattr(api, "delete", delete_and_fail)
    result = run("restore", "orders", "saved", "--yes")
    [copy] = tmp_path.glob("*.yaml")
    assert (result.exit_code, f"-f {copy}" in result.stderr) == (1, True)
    assert yaml.safe_load(copy.read_text()) == MANIFEST


@pytest.mark.parametrize("hosted", [True, False])
def test_adopt_transfers_the_database_that_a_container_names(api, tmp_path, hosted):
    async def use_by_former_cluster():
        store = store_at(url)
        await store.take("former", [Fence(1, 0, 1, 1)])
        await store.close()

    (tmp_path / "url").write_text((url := f"sqlite:///{tmp_path}/shop.db") + "\n")
    asyncio.run(use_by_former_cluster())
    api.cluster["status"]["clusterID"] = "restored"
    host = {"PARTI_HOST_STORE": "outdated", "PARTI_HOST_STORE_FILE": str(tmp_path / "url")}
    api.environment = {names.HOST_CONTAINER: host, "app": {"DATABASE": url}}
    assert "--store-variable" in run("entities", "orders", "adopt").stderr
    api.cluster["spec"] |= {"entities": {}} if hosted else {}
    options = [] if hosted else ["--store-variable", "DATABASE"]
    assert run("entities", "orders", "adopt", *options).exit_code == 0
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        content = "".join(database.iterdump())
    assert ("'restored'" in content, "'former'" in content) == (True, False)
