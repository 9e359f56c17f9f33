"""`spec.backup`: the CronJob, its status and metrics, with a whole operator in memory."""

import asyncio
from datetime import datetime

import pytest

from parti_cli.commands.backup import save
from parti_operator import names
from parti_operator.children import backup_job
from parti_operator.kube.api import CRON_JOB, NETWORK_POLICY, PARTI_CLUSTER, KubeError
from tests.parti_operator.backup_helpers import play, pod_uids
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.kubernetes_schemas import validate
from tests.parti_operator.rig import Rig
from tests.parti_operator.tls_harness import TlsRig

BACKUP = {"schedule": "0 3 * * *", "claimName": "backups", "keep": 3}
JOB = "orders-parti-backup"
MONDAY, TUESDAY = "2026-05-04T03:00:00Z", "2026-05-05T03:00:00Z"
MONDAY_DONE = "2026-05-04T03:00:09Z"


def job_pod(rig):
    return rig.kube.find(CRON_JOB, "shop", JOB)["spec"]["jobTemplate"]["spec"]["template"]


def gauges(run):
    labels = {"namespace": "shop", "cluster": "orders"}
    return tuple(
        run.metrics.registry.get_sample_value(f"parti_operator_cluster_{name}", labels)
        for name in ("last_backup_timestamp_seconds", "backup_due")
    )


def refuse_cron_jobs(rig, status, verbs):
    def rule(call):
        if call.kind is CRON_JOB and call.verb in verbs:
            raise KubeError(status, "Refused", "no such schedule")

    rig.kube.rules.append(rule)


@pytest.mark.slow
def test_the_job_comes_and_goes_with_the_spec_and_replaces_no_pod():
    rig = TlsRig()

    async def script(run):
        rig.create(networkPolicy={"enabled": True})
        await rig.until(lambda: rig.is_settled(3), "ready")
        before = pod_uids(rig)
        assert gauges(run) == (None, None)
        rig.change(backup=BACKUP)
        await rig.until(lambda: rig.status().get("backup", {}).get("state") == "Scheduled", "set")
        validate({**rig.kube.find(CRON_JOB, "shop", JOB), "metadata": {"name": JOB}})
        pod = job_pod(rig)
        command = pod["spec"]["containers"][0]["command"]
        parsed = save.make_context("save", command[3:]).params
        assert (parsed["file"], parsed["keep"]) == ("/backups", 3)
        assert {"orders-peers.shop.svc:5102", "/etc/parti-tls"} <= set(map(str, parsed.values()))
        assert pod["spec"]["volumes"][1]["secret"] == {"secretName": "orders-admin"}
        assert names.CLUSTER_LABEL not in pod["metadata"]["labels"], "Services would select it"
        admin_rule = rig.kube.find(NETWORK_POLICY, "shop", "orders")["spec"]["ingress"][1]
        assert {"podSelector": {"matchLabels": pod["metadata"]["labels"]}} in admin_rule["from"]

        rig.kube.edit(PARTI_CLUSTER, "shop", "orders", {"spec": {"backup": None}})
        await rig.until(lambda: not list(rig.kube.all(CRON_JOB)) and rig.is_settled(3), "removed")
        assert ("backup" in rig.status(), gauges(run)) == (False, (None, None))
        assert pod_uids(rig) == before

    play(rig, script)


@pytest.mark.parametrize(("enabled", "secrets"), [(False, []), (True, ["orders-parti-tls"])])
def test_the_job_never_mounts_a_foreign_admin_secret(enabled, secrets):
    rig = TlsRig()

    async def script(_):
        metadata = {"name": "orders-admin", "namespace": "shop"}
        rig.kube.put({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {}})
        rig.create(backup=BACKUP, tls={"enabled": enabled})
        await rig.until(lambda: list(rig.kube.all(CRON_JOB)), "scheduled")
        pod = job_pod(rig)["spec"]
        assert [each["secret"]["secretName"] for each in pod["volumes"][1:]] == secrets
        assert ("--tls-dir" in pod["containers"][0]["command"]) == enabled

    play(rig, script)


@pytest.mark.parametrize(("mesh", "value"), [("istio", "false"), ("linkerd", "disabled")])
def test_the_job_pulls_like_the_members_and_gets_no_proxy_of_their_mesh(mesh, value):
    pulling = {"imagePullSecrets": [{"name": "registry"}]}
    template = {
        "metadata": {"annotations": {names.MESH_ANNOTATION: mesh}},
        "spec": {"containers": [{"name": "app", "image": "app:1"}], **pulling},
    }
    cluster = cluster_spec(template=template, backup=BACKUP)
    pod = backup_job(cluster, cluster.backup, "")["spec"]["jobTemplate"]["spec"]["template"]
    [(key, found)] = pod["metadata"]["annotations"].items()
    assert (mesh in key, found) == (True, value)
    assert pod["spec"]["imagePullSecrets"] == pulling["imagePullSecrets"]


@pytest.mark.slow
def test_the_status_and_the_metrics_follow_the_runs():
    rig = Rig()
    saved_s = datetime.fromisoformat(MONDAY_DONE).timestamp()

    async def script(run):
        async def after(**runs):
            rig.kube.set_status(CRON_JOB, "shop", JOB, runs)
            await asyncio.sleep(2)
            backup = rig.status()["backup"]
            return backup["state"], backup.get("lastSuccessTime"), *gauges(run)

        rig.create(backup=BACKUP)
        await rig.until(lambda: rig.is_settled(3), "ready")
        assert await after() == ("Scheduled", None, 0, 0)
        assert await after(lastScheduleTime=MONDAY) == ("Due", None, 0, 1)
        good = {"lastSuccessfulTime": MONDAY_DONE}
        assert await after(lastScheduleTime=MONDAY, **good) == ("Saved", MONDAY_DONE, saved_s, 0)
        assert await after(lastScheduleTime=TUESDAY, **good) == ("Due", MONDAY_DONE, saved_s, 1)
        rig.kube.remove(CRON_JOB, "shop", JOB)
        await rig.until(lambda: list(rig.kube.all(CRON_JOB)), "created again")
        assert (await after())[1] == MONDAY_DONE

    play(rig, script)


@pytest.mark.slow
def test_a_role_without_cron_jobs_blocks_only_the_backups():
    rig = Rig()
    refuse_cron_jobs(rig, 403, {"get", "list", "apply"})

    async def script(run):
        rig.create(backup=BACKUP)
        await rig.until(lambda: rig.is_settled(3), "ready")
        assert "may not manage CronJobs" in rig.status()["backup"]["message"]
        assert gauges(run) == (0, 1)
        rig.kube.rules.clear()
        await rig.until(lambda: list(rig.kube.all(CRON_JOB)), "scheduled", within_s=700)

    play(rig, script)


@pytest.mark.slow
def test_a_cron_job_of_another_owner_is_reported_and_left_alone():
    rig = Rig()

    async def script(_):
        metadata = {"name": JOB, "namespace": "shop", "labels": names.selector_labels("orders")}
        rig.kube.put(
            {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": {}}
        )
        rig.create(backup=BACKUP)
        await rig.until(lambda: rig.is_settled(3), "ready")
        assert "another owner" in rig.status()["backup"]["message"]
        assert rig.kube.find(CRON_JOB, "shop", JOB)["spec"] == {}

    play(rig, script)


@pytest.mark.slow
def test_a_refused_schedule_is_reported_and_does_not_stop_a_roll():
    rig = Rig()
    refuse_cron_jobs(rig, 422, {"apply"})

    async def script(_):
        rig.create(backup=BACKUP)
        await rig.until(lambda: rig.status().get("ready") == "3/3", "ready")
        before = pod_uids(rig)
        rig.change(template={"spec": {"containers": [{"name": "app", "image": "app:2"}]}})
        await rig.until(lambda: not before & pod_uids(rig), "rolled")
        assert "no such schedule" in str(rig.status()["conditions"])
        await asyncio.sleep(120)
        observations = rig.sidecars.observations
        await asyncio.sleep(120)
        assert rig.sidecars.observations - observations >= 10, "the passes have backed off"

    play(rig, script)


def test_a_job_for_a_url_gets_the_secret_and_no_volume():
    given = {"schedule": "@daily", "url": "s3://bucket/orders", "secretName": "bucket-keys"}
    cluster = cluster_spec(backup=given)
    job = backup_job(cluster, cluster.backup, "")
    validate({**job, "metadata": {"name": JOB}})
    pod = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    [container] = pod["containers"]
    assert save.make_context("save", container["command"][3:]).params["file"] == given["url"]
    assert container["envFrom"] == [{"secretRef": {"name": "bucket-keys"}}]
    assert names.BACKUP_VOLUME not in str(pod)
