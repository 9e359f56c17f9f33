"""The operator's rights are what it needs and no more."""

import pytest

from parti_operator.children import children
from parti_operator.kube.api import KINDS, LEASE, NODE, PARTI_CLUSTER
from tests.charts import chart
from tests.charts.rights import ROLE_KINDS, Right, operator_rights, rights_of
from tests.parti_operator.samples import minimal
from tools.render_manifests import Object


@pytest.mark.parametrize("name", list(chart.MATRIX))
def test_no_role_has_a_wildcard_or_lists_secrets(name: str) -> None:
    for role in (one for one in chart.rendered(chart.MATRIX[name]) if one["kind"] in ROLE_KINDS):
        for group, resource, verb in rights_of(role["rules"]):
            assert "*" not in group + resource + verb
            assert resource not in {"serviceaccounts", "pods/exec", "pods/log"}
            assert resource != "secrets" or verb in {"get", "create", "patch"}
            assert group != "rbac.authorization.k8s.io"
            assert verb not in {"escalate", "bind", "impersonate"}


def test_the_operator_cannot_modify_objects_that_it_does_not_manage() -> None:
    rights = operator_rights({"watch": {"all": True}})
    assert {verb for group, resource, verb in rights if resource == "nodes"} == {
        "get",
        "list",
        "watch",
    }
    assert {verb for _, resource, verb in rights if resource == "particlusters"} == {
        "get",
        "list",
        "watch",
        "patch",
    }
    assert ("", "pods", "create") not in rights
    assert ("", "persistentvolumeclaims", "create") not in rights
    assert not any(verb in {"deletecollection", "update"} for verb in _verbs_of_children(rights))


@pytest.mark.parametrize("name", ["defaults", "whole cluster", "two namespaces"])
def test_owner_references_may_block_deletion(name: str) -> None:
    """OpenShift requires this permission to set `blockOwnerDeletion`, which every child has."""
    owners = [
        owner
        for child in children(minimal(), replicas=3)
        for owner in child["metadata"]["ownerReferences"]
    ]
    assert all(owner["blockOwnerDeletion"] for owner in owners)
    rights = operator_rights(chart.MATRIX[name])
    assert ("parti.dev", "particlusters/finalizers", "update") in rights


@pytest.mark.parametrize("watch", [{}, {"all": True}, {"namespaces": ["shop", "stock"]}], ids=str)
@pytest.mark.parametrize("secrets", [True, False])
def test_deleting_to_adopt_is_granted_only_on_request(watch, secrets) -> None:
    """`tests/kube/test_adoption.py` shows that OpenShift gets it by default."""
    default, refused, granted = (
        operator_rights({"watch": watch, "rbac": {"secrets": secrets, "deleteToAdopt": each}})
        for each in (None, False, True)
    )
    added = {("apps", "statefulsets", "delete"), *([("", "secrets", "delete")] if secrets else [])}
    assert (default, granted - default) == (refused, added)


def _verbs_of_children(rights: set[Right]) -> set[str]:
    own = {"particlusters/finalizers", "leases"}
    return {verb for _, resource, verb in rights if resource not in own}


def test_every_kind_that_the_operator_knows_is_covered_and_no_other() -> None:
    rights = operator_rights({"watch": {"all": True}, "injection": {"enabled": True}})
    known = {(kind.group, kind.plural) for kind in KINDS.values()}
    covered = {(group, resource.partition("/")[0]) for group, resource, _ in rights}
    assert covered == known


def test_a_namespaced_operator_reads_no_cluster_scoped_objects() -> None:
    rights = operator_rights({"watch": {"namespaces": ["shop", "stock"]}})
    assert not any(resource == NODE.plural for _, resource, _ in rights)
    rendered = chart.rendered({"watch": {"namespaces": ["shop", "stock"]}})
    assert not any(one["kind"] == "ClusterRoleBinding" for one in rendered)


def test_watch_nodes_adds_only_reads_of_nodes_and_volumes() -> None:
    without, added = (chart.rendered({"watch": {"nodes": each}}) for each in (False, True))
    role, binding = (one for one in added if one not in without and one["kind"] != "Deployment")
    assert (role["kind"], binding["roleRef"]["name"]) == ("ClusterRole", role["metadata"]["name"])
    reads = {("", "nodes", verb) for verb in READ}
    assert rights_of(role["rules"]) == {*reads, ("", "persistentvolumes", "get")}
    everywhere = chart.rendered({"watch": {"all": True}})
    assert chart.rendered({"watch": {"all": True, "nodes": True}}) == everywhere


def test_each_namespace_has_its_role_and_the_release_that_of_the_lease() -> None:
    rendered = chart.rendered({"watch": {"namespaces": ["shop", "stock"]}})
    roles = [one for one in rendered if one["kind"] == "Role"]
    with_pods = {one["metadata"]["namespace"] for one in roles if _mentions(one, "pods")}
    with_leases = {one["metadata"]["namespace"] for one in roles if _mentions(one, LEASE.plural)}
    assert with_pods == {"shop", "stock"}
    assert with_leases == {"parti-system"}


def _mentions(role: Object, resource: str) -> bool:
    return any(resource in rule["resources"] for rule in role["rules"])


def test_only_its_own_lease_is_written() -> None:
    rendered = chart.rendered({})
    for role in (one for one in rendered if one["kind"] in ROLE_KINDS):
        for rule in role["rules"]:
            if LEASE.plural in rule["resources"] and rule["verbs"] != ["create"]:
                assert rule["resourceNames"] == ["parti-operator"]


def test_users_with_edit_may_change_clusters_but_not_their_status() -> None:
    rendered = chart.rendered({})
    rights: dict[str, set[Right]] = {}
    for role in (one for one in rendered if one["kind"] == "ClusterRole"):
        for label in role["metadata"]["labels"]:
            if label.startswith("rbac.authorization.k8s.io/aggregate-to-"):
                audience = label.rpartition("-")[2]
                rights.setdefault(audience, set()).update(rights_of(role["rules"]))
    assert set(rights) == {"view", "edit", "admin"}
    assert {verb for _, _, verb in rights["view"]} == {"get", "list", "watch"}
    assert rights["edit"] < rights["admin"]
    changed = {resource for _, resource, _ in rights["edit"]}
    assert changed == {PARTI_CLUSTER.plural, f"{PARTI_CLUSTER.plural}/scale"}


READ = frozenset({"get", "list", "watch"})
WRITE = frozenset({"create", "update", "patch", "delete", "deletecollection"})
# What the ClusterRole `admin` of Kubernetes holds, as far as an operator could need it.
OF_AN_ADMIN: dict[tuple[str, str], frozenset[str]] = {
    ("", "pods"): READ | WRITE,
    ("", "pods/eviction"): frozenset({"create"}),
    ("", "services"): READ | WRITE,
    ("", "configmaps"): READ | WRITE,
    ("", "secrets"): READ | WRITE,
    ("", "persistentvolumeclaims"): READ | WRITE,
    ("", "events"): READ | WRITE,
    ("apps", "statefulsets"): READ | WRITE,
    ("apps", "deployments"): READ | WRITE,
    ("batch", "cronjobs"): READ | WRITE,
    ("policy", "poddisruptionbudgets"): READ | WRITE,
    ("networking.k8s.io", "networkpolicies"): READ | WRITE,
    ("coordination.k8s.io", "leases"): READ | WRITE,
}
AS_AN_ADMIN: dict[str, object] = {"crds": {"install": False}, "rbac": {"aggregate": False}}


@pytest.mark.parametrize("name", ["defaults", "two namespaces"])
def test_the_admin_of_a_namespace_holds_all_that_the_roles_in_it_grant(name: str) -> None:
    """Kubernetes forbids granting a permission that the granting user lacks."""
    held = {(*what, verb) for what, verbs in OF_AN_ADMIN.items() for verb in verbs}
    for role in (one for one in chart.rendered({}) if one["kind"] == "ClusterRole"):
        assert any("aggregate-to-" in label for label in role["metadata"]["labels"])
        held |= rights_of(role["rules"])  # `admin` covers `edit` and `view`
    assert operator_rights({**chart.MATRIX[name], **AS_AN_ADMIN}) - held == set()


@pytest.mark.slow
def test_permissions_for_podmonitors_are_granted_only_where_allowed() -> None:
    def verbs(values: dict[str, object]) -> set[str]:
        return {verb for _, resource, verb in operator_rights(values) if resource == "podmonitors"}

    assert "create" in verbs({})
    assert verbs(AS_AN_ADMIN) == set()
    more: dict[str, object] = {
        "rbac": {"aggregate": False, "podMonitors": True},
        "watch": {"all": True},
        "crds": {"install": True},
        "injection": {"enabled": True},
        "monitoring": {"podMonitor": {"enabled": True}},
    }
    assert [key for key in more if "create" not in verbs({**AS_AN_ADMIN, key: more[key]})] == []
    assert verbs({"watch": {"all": True}, "rbac": {"podMonitors": False}}) == set()


@pytest.mark.parametrize("watch", [{}, {"all": True}])
def test_rights_on_secrets_can_be_taken_out(watch: dict[str, object]) -> None:
    rights = operator_rights({"watch": watch, "rbac": {"secrets": False}})
    assert not any(resource == "secrets" for _, resource, _ in rights)


def test_tokens_are_mounted_where_they_are_used_only() -> None:
    rendered = chart.rendered({})
    assert chart.one(rendered, "ServiceAccount")["automountServiceAccountToken"] is False
    pod = chart.one(rendered, "Deployment")["spec"]["template"]["spec"]
    assert pod["automountServiceAccountToken"] is True
    assert chart.one(rendered, "Pod")["spec"]["automountServiceAccountToken"] is False
