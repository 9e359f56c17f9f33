"""The operator's pod for a converted Deployment differs from the Deployment's only as listed."""

from copy import deepcopy

import jsonschema
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from parti_cli.convert.conversion import convert
from parti_cli.convert.labels import new_labels
from parti_cli.convert.manifests import objects_of
from parti_cli.convert.source import choose_source
from parti_common.formats.gateway_routes import routes_from_flags
from parti_common.kube import clusters
from parti_common.kube.stop_hooks import only_sleeps
from parti_operator.children.sidecar_container import USER_ID
from tests.charts import crd
from tests.parti_cli.convert.deployments import (
    ROUTE,
    app,
    cluster_of,
    deployment,
    operators_template,
    public_deployments,
    with_remedies,
)

ADDED_VARIABLES = {"PARTI_ADDRESS", "PARTI_POD_NAME", "PARTI_URL", "PARTI_GATEWAY_URL", "PORT"}


def without_allowed_differences(new, old, *, has_route):
    """Undo each difference that is allowed. The page "From a Deployment" lists the same ones."""
    pod, former = new["spec"], old["spec"]
    # 1. The sidecar and its volumes.
    assert pod["initContainers"].pop(0)["name"] == "parti-sidecar"
    pod["volumes"] = [each for each in pod["volumes"] if not each["name"].startswith("parti-")]
    for container, before in zip(containers(pod), containers(former), strict=True):
        # 2. Variables that the container did not set.
        added = ADDED_VARIABLES - {each["name"] for each in before.get("env", ())}
        container["env"] = [each for each in container.get("env", ()) if each["name"] not in added]
        # 3. A stop hook, if it had none. The server's also replaces a plain sleep.
        if has_route and only_sleeps(before) and not only_sleeps(container):
            container["lifecycle"]["preStop"] = before["lifecycle"]["preStop"]
        if "preStop" not in before.get("lifecycle", {}):
            container.get("lifecycle", {}).pop("preStop", None)
    # 4. A longer grace period.
    grace_s = former.get("terminationGracePeriodSeconds", 30)
    assert pod["terminationGracePeriodSeconds"] >= grace_s
    pod["terminationGracePeriodSeconds"] = grace_s
    # 5. A group for the sidecar's disk, if there was none.
    if "fsGroup" not in former.get("securityContext", {}):
        assert pod["securityContext"].pop("fsGroup") == USER_ID
    # 6. A preference for different zones and nodes, if there was none.
    if not former.get("topologySpreadConstraints"):
        spread = pod.pop("topologySpreadConstraints")
        assert {each["whenUnsatisfiable"] for each in spread} == {"ScheduleAnyway"}
    own = former.get("affinity", {})
    if "podAntiAffinity" in pod.get("affinity", {}).keys() - own.keys():
        added = pod["affinity"].pop("podAntiAffinity")
        assert list(added) == ["preferredDuringSchedulingIgnoredDuringExecution"]
        if not own:
            assert not pod.pop("affinity")
    # 7. Further labels and annotations. With a route, labels are left out.
    for field in ("annotations",) if has_route else ("annotations", "labels"):
        assert old.get("metadata", {}).get(field, {}).items() <= new["metadata"][field].items()
    return pod


def containers(pod):
    return [*pod["containers"], *pod.get("initContainers", ())]


def behaviour(pod):
    """Return what Kubernetes does with a pod: with its defaults, without what has no effect."""
    pod = {
        "automountServiceAccountToken": True,
        "dnsPolicy": "ClusterFirst",
        "restartPolicy": "Always",
        "terminationGracePeriodSeconds": 30,
        "initContainers": [],
        "volumes": [],
        **deepcopy(pod),
    }
    alias = pod.pop("serviceAccount", "")
    pod["serviceAccountName"] = pod.get("serviceAccountName") or alias or "default"
    defaults = {"runAsNonRoot": False, "seccompProfile": {"type": "Unconfined"}}
    of_pod = {**defaults, "fsGroupChangePolicy": "Always", **pod.pop("securityContext", {})}
    # The policy applies only to volumes that outlive the pod, and only with a group.
    claims = any({"persistentVolumeClaim", "vsphereVolume"} & set(each) for each in pod["volumes"])
    if not claims or "fsGroup" not in of_pod:
        del of_pod["fsGroupChangePolicy"]
    for container in containers(pod):
        security = container["securityContext"] = of_pod | container.get("securityContext", {})
        if security.get("runAsUser"):  # the check for root passes either way
            del security["runAsNonRoot"]
        container.setdefault("terminationMessagePath", "/dev/termination-log")
        container.setdefault("terminationMessagePolicy", "File")
        for field in ("env", "lifecycle", "resources"):
            container[field] = container.get(field) or None
    return pod


def assert_same_pods(original, cluster):
    [original] = objects_of(original)
    old, new = original["spec"]["template"], operators_template(cluster)
    has_route = "gateway" in cluster["spec"]
    if has_route:
        assert (
            not original["spec"]["selector"]["matchLabels"].items()
            <= new["metadata"]["labels"].items()
        )
    pod = without_allowed_differences(new, old, has_route=has_route)
    assert behaviour(pod) == behaviour(old["spec"])
    assert cluster["spec"]["replicas"] == original["spec"].get("replicas", 1)


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), (ROUTE,)], ids=["worker", "gateway"])
def test_public_deployments_keep_their_pods_or_are_refused_with_a_remedy(options):
    validator, refused = jsonschema.Draft4Validator(crd.schema()), {}
    originals = public_deployments()
    for original in originals:
        result = with_remedies(original, *options)
        if result.exit_code:
            assert result.stdout == ""
            refused[original["metadata"]["name"]] = result.stderr
            continue
        cluster = cluster_of(result)
        validator.validate(cluster)
        assert crd.unknown_fields({"spec": cluster["spec"]}, crd.schema()) == []
        assert_same_pods(original, cluster)
    assert len(originals) >= 63
    assert set(refused) == ({"prometheus-adapter"} if options else set())
    assert all("Let an Ingress terminate TLS" in text for text in refused.values())


def some(**fields):
    return st.fixed_dictionaries({}, optional={k: st.sampled_from(v) for k, v in fields.items()})


SECURITY = {
    "runAsNonRoot": [True, False],
    "runAsUser": [0, 1000],
    "seccompProfile": [{"type": "RuntimeDefault"}, {"type": "Unconfined"}],
}
CLAIM = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}


@pytest.mark.slow
@settings(max_examples=100)
@given(
    of_pod=some(**SECURITY, fsGroup=[0, 2000], fsGroupChangePolicy=["Always", "OnRootMismatch"]),
    of_app=some(**SECURITY),
    of_init=st.none() | some(**SECURITY),
    others=some(
        automountServiceAccountToken=[True, False],
        serviceAccount=["shop"],
        terminationGracePeriodSeconds=[0, 30, 300],
        volumes=[[CLAIM], [{"name": "scratch", "emptyDir": {}}]],
        fieldOfTheFuture=[{"a": 1}],
    ),
    routes=st.sampled_from([[], ["/carts/{key}"]]),
)
def test_any_mix_of_security_settings_keeps_its_effect(of_pod, of_app, of_init, others, routes):
    init = [] if of_init is None else [{"name": "init", "image": "a", "securityContext": of_init}]
    original = deployment(
        securityContext=of_pod,
        containers=[app(securityContext=of_app)],
        initContainers=init,
        **others,
    )
    draft = convert(choose_source([*objects_of(original)]), routes_from_flags(routes))
    assert_same_pods(original, draft.cluster)
    for field in draft.pod.get("securityContext", {}).keys() - of_pod.keys():
        assert ("spec", "template", "spec", "securityContext", field) in draft.comments


def test_a_template_that_is_only_copied_fails_the_comparison():
    [original] = objects_of(deployment())
    spec = {"replicas": 3, "template": original["spec"]["template"]}
    with pytest.raises(AssertionError, match="automountServiceAccountToken"):
        assert_same_pods(original, {"metadata": {"name": "orders"}, "spec": spec})


def test_the_defaults_and_labels_are_the_operators():
    fields = crd.schema()["properties"]["spec"]["properties"]
    assert fields["replicas"]["maximum"] == clusters.REPLICAS_MAX
    assert fields["replicas"]["default"] == clusters.REPLICAS_DEFAULT
    assert fields["partitions"]["default"] == clusters.PARTITIONS_DEFAULT
    draft = convert(choose_source([*objects_of(deployment())]))
    assert new_labels(draft) == operators_template(draft.cluster)["metadata"]["labels"]
