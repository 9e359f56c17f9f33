"""`kubectl parti restore` and `adopt`, against a model of the API server and the operator."""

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
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import yaml
from click.testing import CliRunner

from parti.entities.stores import Fence, store_at
from parti_cli.errors import CliError
from parti_cli.kube import entity_database, restore, restore_checks
from parti_cli.kube.kubectl import PARTI_CLUSTERS, Kubectl
from parti_cli.plugin import plugin
from parti_common.formats.backups import decode_backup, encode_backup
from parti_kv.limits import STORE_BYTES_MAX
from parti_operator import names
from parti_sidecar.process.volume import STORE_PART
from parti_sidecar.storage.limits import FREE_SPACE_FLOOR_BYTES
from tests.parti_cli.sample_backups import FILE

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
        self.invalid = self.refusal = self.forbidden = ""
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
        if f"{names.SENDER_LABEL}=orders" in rest:
            return {"items": [{"metadata": {"name": "web-5d9c"}}]}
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
        file = Path(arguments[-1].removeprefix("--patch-file="))
        self.patches.append(json.loads(file.read_text()))

    def auth(self, _can_i, *action):
        """Answer for a role that is limited by `resourceNames`."""
        if " ".join(action) == self.forbidden or "/" not in action[1]:
            raise CliError("kubectl exited with code 1")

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


def test_a_restore_names_the_senders_to_restart(api):
    assert "former cluster: web-5d9c" in run("restore", "orders", "saved", "--yes").output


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


def backup_with(**summary):
    saved = msgspec.structs.replace(decode_backup(FILE, "saved").summary, **summary)
    return b"".join(encode_backup(saved, [b"state"]))


def limited(**variable):
    return {"sidecar": {"env": [{"name": "PARTI_KV_BYTES_MAX", **variable}]}}


LARGE = {"store_bytes": 30 << 20}
NEWER = {"level": 7, "version": "0.16.1"}
STOPPED = {"roll": {"stopped": {"pod": "orders-2", "cause": "CrashLoopBackOff"}}}


@pytest.mark.parametrize("options", [["--yes"], ["--dry-run"]], ids=str)
@pytest.mark.parametrize(
    ("summary", "spec", "status", "cause"),
    [
        ({}, {"sidecar": {"image": "r.example:5000/sidecar:v0.14.2@sha256:0a"}}, {}, "0.14.2 can"),
        ({}, {"sidecar": {"image": "sidecar:stable"}}, {"version": "0.14.0"}, "0.14.0 cannot"),
        (NEWER, {}, {"version": "0.15.0"}, "needs 0.16"),
        (NEWER, {"sidecar": {"image": "sidecar:0.100.0"}}, {}, ""),
        ({"level": 6, "version": "0.16.0"}, {"sidecar": {"image": "sidecar:0.15.0"}}, {}, ""),
        (LARGE, limited(value="1048576"), {}, "kv_bytes_max is 1048576"),
        (LARGE, limited(value="30MiB"), {}, ""),
        (LARGE, limited(valueFrom={}), {}, "cannot tell"),
        ({"store_bytes": 33 << 20}, {}, {}, f"kv_bytes_max is {32 << 20}"),
        (LARGE, {"storage": {"size": "90Mi"}}, {}, "a volume of 90Mi"),
        (LARGE, {"storage": {"size": "50M"}}, {}, "a volume of 50M"),
        (LARGE, {"storage": {"size": "94Mi"}}, {}, ""),
        ({}, {}, {"conditions": [{"type": "Degraded", "reason": "InvalidSpec"}]}, "refuses"),
        ({}, {}, STOPPED, "orders-2: CrashLoopBackOff"),
    ],
)
def test_the_backup_is_compared_with_the_spec_before_the_deletion(
    api, tmp_path, options, summary, spec, status, cause
):
    (tmp_path / "saved").write_bytes(backup_with(**summary))
    api.cluster["spec"] |= spec
    api.cluster["status"] |= status
    result = run("restore", "orders", "saved", *options)
    assert (result.exit_code, cause in result.stderr) == (int(bool(cause)), True)
    is_kept = (api.cluster["metadata"].get("uid"), len(api.claims)) == ("old", 4)
    assert is_kept == (bool(cause) or options == ["--dry-run"])


def test_a_given_manifest_replaces_a_template_that_has_stopped_the_roll(api, tmp_path):
    api.cluster["status"] |= STOPPED
    api.cluster["spec"]["template"]["spec"]["containers"][0]["image"] = "bad"
    (tmp_path / "exported.yaml").write_text(yaml.safe_dump({**MANIFEST, "status": STOPPED}))
    assert run("restore", "orders", "saved", "--yes", "-f", "exported.yaml").exit_code == 0


def test_a_dry_run_says_what_would_be_deleted_and_asks_nothing(api, tmp_path):
    result = run("restore", "orders", "saved", "--dry-run")
    assert (result.exit_code, "its 2 disks" in result.stdout) == (0, True)
    assert "is restored" not in result.stdout
    assert (api.patches, api.uploads, list(tmp_path.glob("*.yaml"))) == ([], [], [])


@pytest.mark.parametrize(
    "action",
    [
        "create pods/orders-0 --subresource=exec",
        "delete persistentvolumeclaims/parti-data-orders-1",
    ],
)
def test_nothing_is_deleted_without_the_permission_for_a_later_step(api, action):
    api.forbidden = action
    result = run("restore", "orders", "saved", "--yes")
    assert (result.exit_code, action in result.stderr) == (1, True)
    assert api.cluster["metadata"]["uid"] == "old"


def test_the_checks_use_the_limits_of_the_sidecar():
    assert restore_checks.STORE_BYTES_DEFAULT == STORE_BYTES_MAX
    assert restore_checks.VOLUME_RESERVE_BYTES == FREE_SPACE_FLOOR_BYTES
    assert restore_checks.VOLUME_STORE_PART == STORE_PART


@pytest.mark.parametrize("is_repeated", [False, True])
def test_the_former_managers_own_their_fields_again(api, tmp_path, is_repeated):
    owners = [{"manager": "helm"}, {"manager": "hpa", "subresource": "scale"}]
    api.cluster["metadata"]["managedFields"] = [*owners, {"subresource": "status"}]
    options = []
    if is_repeated:
        api.refusal = "restore: the backup is damaged"
        assert run("restore", "orders", "saved", "--yes").exit_code == 1
        api.refusal, api.uploads, options = "", [], ["-f", str(*tmp_path.glob("*.yaml"))]
    assert run("restore", "orders", "saved", "--yes", *options).exit_code == 0
    assert api.patches[-1] == {"metadata": {"managedFields": owners}}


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


@pytest.mark.slow_cases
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


@pytest.mark.slow
def test_table_runs_in_the_container_that_names_the_database(api, tmp_path):
    api.environment = {"app": {"DATABASE": f"sqlite:///{tmp_path}/shop.db"}}
    command = ("entities", "orders", "table", "Bill", "bills", "--store-variable", "DATABASE")
    for argument, expected in (("owed:number", ["key", "version", "owed"]), ("--drop", [])):
        assert run(*command, argument).exit_code == 0
        with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
            assert [row[1] for row in database.execute("PRAGMA table_info(bills)")] == expected


@pytest.mark.parametrize("starts_after_s", [0, 3, 3600])
@pytest.mark.parametrize(
    ("container", "options"), [(names.HOST_CONTAINER, []), ("app", ["--store-variable=DATABASE"])]
)
def test_adopt_waits_a_limited_time_for_its_container(
    api, monkeypatch, container, options, starts_after_s
):
    waits, executed = [], []

    def sleep(seconds):
        waits.append(seconds)
        api.environment = {container: {}} if sum(waits) >= starts_after_s else {}

    clock = SimpleNamespace(monotonic=lambda: sum(waits), sleep=sleep)
    monkeypatch.setattr(entity_database, "time", clock)
    monkeypatch.setattr(api, "exec", lambda _pod, where, *_: executed.append(where))
    api.cluster["spec"]["entities"] = {}
    sleep(0)
    result = run("entities", "orders", "adopt", *options)
    in_time = starts_after_s < entity_database.START_TIMEOUT_S
    assert (result.exit_code, executed) == (
        (0, [f"--container={container}"]) if in_time else (1, [])
    )
    assert sum(waits) == min(starts_after_s, entity_database.START_TIMEOUT_S)
    assert (container in result.stderr) == (starts_after_s > 0)
