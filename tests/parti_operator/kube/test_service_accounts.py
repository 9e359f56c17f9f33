"""An apply names the service account in both fields, so that the API server keeps no copy."""

import pytest

from parti_operator.children import backup_job, client_service, stateful_set
from parti_operator.kube.service_accounts import with_account
from tests.parti_operator.defaults import cluster_spec


@pytest.mark.parametrize("given", [{}, {"serviceAccountName": "shop"}])
def test_the_members_and_the_backup_job_get_both_fields(given):
    template = {"spec": {"containers": [{"name": "app", "image": "shop:1"}], **given}}
    cluster = cluster_spec(template=template, backup={"schedule": "@daily", "claimName": "b"})
    members, service = stateful_set(cluster, 3), client_service(cluster)
    job = with_account(backup_job(cluster, cluster.backup, ""))["spec"]["jobTemplate"]
    name = given.get("serviceAccountName", "")
    for each in (with_account(members), job):
        pod = each["spec"]["template"]["spec"]
        assert (pod["serviceAccountName"], pod["serviceAccount"]) == (name, name)
    assert (members, with_account(service)) == (stateful_set(cluster, 3), service)
