"""What `kubectl parti convert` adds for a gateway, what it warns of, and what it refuses."""

import json
import shlex

import pytest
import yaml

from tests.charts import crd
from tests.manual.pages import DOCS, blocks
from tests.parti_cli.convert.deployments import (
    ROUTE,
    app,
    cluster_of,
    deployment,
    operators_template,
    parsed,
    run,
    service,
    thing,
)

PAGE = DOCS / "build/from-a-deployment.md"
OWN = {"matchLabels": {"app": "orders"}}
NEW = {"parti.dev/cluster": "orders"}
CLAIMED = [{"name": "data", "persistentVolumeClaim": {"claimName": "files"}}]
TWO_PORTS = [{"containerPort": 8080, "name": "web"}, {"containerPort": 9090}]
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
APART = {"podAntiAffinity": {REQUIRED: [{"labelSelector": OWN, "topologyKey": "zone"}]}}
TARGET = {"scaleTargetRef": {"kind": "Deployment", "name": "orders"}}
SCALER = thing("HorizontalPodAutoscaler", "load", {**TARGET, "minReplicas": 4, "maxReplicas": 20})
KEDA = thing("ScaledObject", "queue", {"scaleTargetRef": {"name": "orders"}})
ONE = {"replicas": 1}


def claim(*modes):
    return thing("PersistentVolumeClaim", "files", {"accessModes": modes})


def namespace(**labels):
    return thing("Namespace", "shop", metadata={"name": "shop", "labels": labels})


def patches(result):
    """Return the Service's name and the spec of each printed patch."""
    commands = (shlex.split(line) for line in result.stderr.splitlines() if "--patch" in line)
    return [(words[3], json.loads(words[5])["spec"]) for words in commands]


def warnings(result):
    assert result.exit_code == 0, result.stderr
    return [line for line in result.stderr.splitlines() if line.startswith("warning: ")]


def test_the_page_shows_what_the_command_prints():
    given, shown = blocks(PAGE, "yaml")
    result = run(given, ROUTE)
    assert result.stdout == shown.partition("\n")[2]
    assert warnings(result) == []
    wait, patch, _, delete = (line[2:] for line in result.stderr.splitlines() if line[0] == " ")
    assert all(f"$ {command}\n" in PAGE.read_text() for command in (wait, patch, delete))


@pytest.mark.parametrize(
    ("routes", "paths"),
    [
        (["/carts/{key}", "/api,header=X-User"], ["/carts/{key}", "/api", "/"]),
        (["/{key}"], ["/{key}", "/"]),
        (["/,cookie=sid,mint"], ["/"]),
    ],
)
def test_every_path_has_a_route(routes, paths):
    result = run([deployment()], *(f"--route={route}" for route in routes))
    found = parsed(cluster_of(result)).gateway.routes
    assert [route.path for route in found] == paths
    assert [route.local for route in found] == [at >= len(routes) for at in range(len(paths))]


def test_each_service_of_the_pods_is_patched_and_only_the_servers_ports_change():
    labels = {"app": "orders", "tier": "web", "team": "shop"}
    ports = [
        {"port": 80, "targetPort": "web"},
        {"port": 8080},
        {"port": 81, "targetPort": 9090},
        {"port": 53, "targetPort": 8080, "protocol": "UDP"},
    ]
    objects = [
        deployment(labels=labels, containers=[app(ports=TWO_PORTS)]),
        service(ports=ports),
        service("metrics", selector={"tier": "web"}, ports=[{"port": 9090}]),
        service("other", selector={"app": "orders", "tier": "db"}),
        service("external", selector=None),
    ]
    result = run(objects, ROUTE, "--port=8080")
    assert cluster_of(result)["spec"]["template"]["metadata"]["labels"] == {"team": "shop"}
    gone = {"parti.dev/cluster": None}
    switched = [{"port": 80, "targetPort": 5106}, {"port": 8080, "targetPort": 5106}]
    former = [{"port": 80, "targetPort": "web"}, {"port": 8080, "targetPort": 8080}]
    assert patches(result) == [
        ("orders", {"selector": {"app": None, **NEW}, "ports": switched}),
        ("orders", {"selector": {"app": "orders", **gone}, "ports": former}),
        ("metrics", {"selector": {"tier": None, **NEW}}),
        ("metrics", {"selector": {"tier": "web", **gone}}),
    ]


@pytest.mark.parametrize("order", [1, -1])
def test_ports_that_share_a_number_are_replaced_and_not_merged(order):
    udp, tcp = {"name": "quic", "port": 8080, "protocol": "UDP"}, {"name": "web", "port": 8080}
    result = run([deployment(), service(ports=[udp, tcp][::order])], ROUTE)
    new, old = (spec["ports"] for _, spec in patches(result))
    assert new == [*[udp, {**tcp, "targetPort": 5106}][::order], {"$patch": "replace"}]
    assert old == [*[udp, tcp][::order], {"$patch": "replace"}]


@pytest.mark.parametrize("has_service", [True, False])
def test_the_operators_own_labels_do_not_match_the_service(has_service):
    labels = {"app.kubernetes.io/instance": "orders"}
    objects = [deployment(labels=labels), *[service(selector=labels)] * has_service]
    new = operators_template(cluster_of(run(objects, ROUTE)))["metadata"]["labels"]
    assert not labels.items() <= new.items()


def test_the_templates_rules_follow_the_pods_but_those_for_others_stay():
    database = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["db"]}]}
    own = {"matchExpressions": [{"key": "app", "operator": "Exists"}]}
    affinity = {**APART, "podAffinity": {REQUIRED: [{"labelSelector": database}]}}
    spread = [{"labelSelector": own, "matchLabelKeys": ["pod-template-hash"]}]
    result = run([deployment(affinity=affinity, topologySpreadConstraints=spread)], ROUTE)
    pod = cluster_of(result)["spec"]["template"]["spec"]
    assert pod["affinity"]["podAffinity"][REQUIRED] == [{"labelSelector": database}]
    assert pod["affinity"]["podAntiAffinity"][REQUIRED][0]["labelSelector"] == {"matchLabels": NEW}
    assert pod["topologySpreadConstraints"] == [
        {"labelSelector": {"matchLabels": NEW}, "matchLabelKeys": ["controller-revision-hash"]}
    ]


@pytest.mark.parametrize(
    ("objects", "path", "value"),
    [
        ([deployment(containers=[app(ports=TWO_PORTS)]), service()], "gateway.port", 8080),
        ([deployment(containers=[app(name="log", ports=[]), app()])], "gateway.container", "app"),
        (
            [deployment(containers=[app(readinessProbe={"grpc": {"port": 8080}})])],
            "gateway.protocol",
            "grpc",
        ),
        (
            [deployment(), service(ports=[{"port": 8080, "name": "grpc"}])],
            "gateway.protocol",
            "grpc",
        ),
        (
            [deployment(), service(ports=[{"port": 8080, "name": "grpc-web"}])],
            "gateway.protocol",
            None,
        ),
        (
            [
                deployment(containers=[app(), app(name="b", ports=[{"containerPort": 80}])]),
                service(),
            ],
            "gateway.port",
            8080,
        ),
        ([deployment(spec={"replicas": None})], "replicas", 1),
        ([deployment(spec={"replicas": None}), SCALER], "replicas", None),
        ([deployment(spec={"replicas": None}), KEDA], "replicas", None),
        (
            [deployment(spec={"replicas": None}, volumes=CLAIMED), claim("ReadWriteOnce"), KEDA],
            "replicas",
            1,
        ),
        ([deployment(), SCALER], "partitions", 256),
        ([deployment(), KEDA], "partitions", 1024),
        ([deployment(spec={"minReadySeconds": 9})], "minReadySeconds", 9),
        ([deployment(spec={"paused": True})], "paused", None),
        ([deployment(hostname="a")], "template.spec.hostname", None),
        (
            [deployment(hostNetwork=True, dnsPolicy="ClusterFirst")],
            "template.spec.dnsPolicy",
            "ClusterFirstWithHostNet",
        ),
        (
            [deployment(annotations={"kubectl.kubernetes.io/restartedAt": "a"})],
            "template.metadata.annotations",
            None,
        ),
        (
            [deployment(), thing("ServiceAccount", "default", automountServiceAccountToken=False)],
            "template.spec.automountServiceAccountToken",
            False,
        ),
        (
            [deployment(), thing("ResourceQuota", "a", {"hard": {"limits.cpu": 9}})],
            "sidecar.resources.limits.cpu",
            "1",
        ),
        (
            [deployment(), namespace(**{"pod-security.kubernetes.io/enforce": "baseline"})],
            "template.spec.securityContext.seccompProfile",
            None,
        ),
        (
            [
                deployment(
                    annotations={"seccomp.security.alpha.kubernetes.io/pod": "runtime/default"}
                )
            ],
            "template.spec.securityContext.seccompProfile",
            None,
        ),
    ],
)
def test_a_field_follows_from_the_input(objects, path, value):
    cluster = cluster_of(run(objects, ROUTE, "-n", "shop"))
    parsed(cluster)
    found = cluster["spec"]
    for key in path.split("."):
        found = found.get(key)
    assert found == value


def test_the_steps_delete_only_the_budget_of_the_deployment():
    selectors = {"own": OWN, "other": {"matchLabels": {"app": "carts"}}}
    budgets = [thing("PodDisruptionBudget", k, {"selector": v}) for k, v in selectors.items()]
    steps = run([deployment(), *budgets], ROUTE).stderr
    assert "kubectl delete poddisruptionbudget own" in steps
    assert "poddisruptionbudget other" not in steps


def test_the_warning_and_the_reference_show_the_same_stop_hook():
    [text] = warnings(
        run(
            [
                deployment(
                    containers=[app(lifecycle={"preStop": {"exec": {"command": ["flush"]}}})]
                ),
                service(),
            ],
            ROUTE,
        )
    )
    hook = text.split("`")[1]
    assert hook in (DOCS / "reference/particluster.md").read_text("utf-8")
    assert "pause=true&begin=true" in yaml.safe_load(hook)["preStop"]["exec"]["command"][2]


def paced(replicas, most):
    strategy = {"rollingUpdate": {"maxUnavailable": most}}
    return deployment(spec={"replicas": replicas, "strategy": strategy})


@pytest.mark.parametrize(
    ("objects", "most"),
    [
        ([paced(7, None)], None),
        ([paced(8, None)], "25%"),
        ([paced(3, None), SCALER], "25%"),
        ([paced(9, "50%")], "50%"),
        ([paced(3, "50%")], "50%"),
        ([paced(3, "25%")], None),
        ([paced(9, 1)], None),
        ([paced(9, 3)], 3),
        ([paced(9, 1000)], 200),
        ([paced(9, 0)], None),
        ([deployment(spec={"replicas": 9, "strategy": {"type": "Recreate"}})], None),
    ],
)
def test_an_update_may_replace_as_many_pods_as_before(objects, most):
    cluster = cluster_of(run(objects))
    parsed(cluster)
    assert crd.unknown_fields({"spec": cluster["spec"]}, crd.schema()) == []
    assert cluster["spec"].get("rollingUpdate", {}).get("maxUnavailable") == most


def test_the_marks_of_deployment_tools_are_not_copied():
    labels = {"team": "shop", "app.kubernetes.io/instance": "a", "helm.sh/chart": "b"}
    annotations = {"meta.helm.sh/release-name": "a", "deployment.kubernetes.io/revision": "3"}
    metadata = {"name": "a.b", "namespace": "shop", "uid": "1", "labels": labels}
    given = {**deployment(), "metadata": {**metadata, "annotations": annotations}, "status": {}}
    result = run([given, service()], ROUTE, "--name=orders")
    expected = {"name": "orders", "namespace": "shop", "labels": {"team": "shop"}}
    assert (cluster_of(result)["metadata"], warnings(result)) == (expected, [])
    assert "kubectl delete deployment a.b --namespace shop\n" in result.stderr


LABEL = [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}}]
CALLERS = {
    "podSelector": {"matchLabels": {"app": "db"}},
    "ingress": [{"from": [{"podSelector": OWN}]}],
}
GROUP = {"securityContext": {"fsGroup": 1}}


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("objects", "cause", "remedy"),
    [
        (
            [deployment(volumes=CLAIMED, **GROUP)],
            "does not show whether several nodes",
            "ReadWriteMany",
        ),
        (
            [deployment(volumes=CLAIMED), claim("ReadWriteMany")],
            "all files of the volume data",
            "fsGroup",
        ),
        (
            [deployment(volumes=[{"name": "ssh", "secret": {"defaultMode": 0o400}}])],
            "volume ssh",
            "emptyDir",
        ),
        ([paced(3, "0%")], "maxUnavailable: 0%", "Add one to replicas"),
        (
            [deployment(spec={"strategy": {"rollingUpdate": {"maxSurge": 2}}})],
            "maxSurge: 2",
            "Add one",
        ),
        ([deployment(spec={"strategy": {"canary": {}}})], "strategy.canary", "spec.rollingUpdate"),
        ([deployment(spec={"volumeClaimTemplates": [{}]})], "volumeClaimTemplates", "Copy it"),
        ([deployment(), SCALER], "reset the pods to 3", "delete `replicas`"),
        ([deployment(), SCALER], "Deleting it later", "autoscaling.md"),
        ([deployment(spec={"replicas": None}), SCALER], "starts with 3 pods", "kubectl scale"),
        ([deployment(), namespace(**{"istio.io/rev": "1-24"})], "mesh", "parti.dev/mesh: istio"),
        (
            [
                deployment(),
                thing("VerticalPodAutoscaler", "size", {"targetRef": TARGET["scaleTargetRef"]}),
            ],
            "size refers",
            "PartiCluster orders",
        ),
        ([deployment(spec=ONE)], "replicas: 1", "3 or more"),
        ([deployment(spec={"strategy": {"type": "Recreate"}})], "Recreate", "apply it again"),
        (
            [deployment(spec={"progressDeadlineSeconds": 60})],
            "progressDeadlineSeconds",
            "--timeout",
        ),
        ([deployment(spec={"volumes": []})], "field volumes", "indentation"),
        ([deployment(subdomain="all")], "subdomain all", "name of a Service"),
        ([deployment(hostNetwork=True)], "ports of their node", "Use a Service"),
        ([deployment(dnsPolicy="None")], "dnsPolicy None", "dnsConfig"),
        ([deployment(resources={"limits": {"memory": "1Gi"}})], "pod's own", "sidecar.resources"),
        ([deployment(resources={"requests": {"cpu": 1}})], "pod's own", "sidecar.resources"),
        (
            [deployment(containers=[app(lifecycle={"preStop": {"exec": {"command": ["flush"]}}})])],
            "preStop",
            "/wait-for-drain",
        ),
        ([deployment(containers=[app(envFrom=[{}])])], "PORT=8080", "name it in env"),
        ([deployment(containers=[app(env=LABEL)])], "label app", "value orders"),
        (
            [deployment(containers=[app(resources={"limits": {"cpu": 1, "memory": "1Gi"}})])],
            "Guaranteed",
            "sidecar.resources",
        ),
        (
            [deployment(annotations={"linkerd.io/inject": "enabled"})],
            "mesh",
            "parti.dev/mesh: linkerd",
        ),
        (
            [deployment(), namespace(**{"istio-injection": "enabled"})],
            "mesh",
            "parti.dev/mesh: istio",
        ),
        (
            [deployment(), service("all", clusterIP="None")],
            "all is headless",
            "5106 instead of 8080",
        ),
        ([deployment(), deployment("canary")], "Deployment canary", "Service of its own"),
        ([deployment(), SCALER], "Autoscaler load", "kind: PartiCluster, name: orders"),
        (
            [deployment(), thing("PodDisruptionBudget", "two", {"selector": OWN})],
            "evicted",
            "Delete two",
        ),
        (
            [deployment(), thing("PodMonitor", "all", {"selector": OWN})],
            "PodMonitor all",
            "parti.dev/cluster: orders",
        ),
        (
            [deployment(), thing("NetworkPolicy", "db", CALLERS)],
            "NetworkPolicy db",
            "parti.dev/cluster: orders",
        ),
        (
            [deployment(), thing("NetworkPolicy", "deny", {"podSelector": {}})],
            "NetworkPolicy deny",
            "5101 to 5106",
        ),
    ],
)
def test_a_difference_gets_one_warning_with_its_remedy(objects, cause, remedy):
    [warning] = warnings(run([*objects, service()], "orders", ROUTE, "-n", "shop"))
    assert cause in warning
    assert remedy in warning


@pytest.mark.parametrize(
    ("kind", "limits", "advice"),
    [
        ("HorizontalPodAutoscaler", {}, "minReplicas from 1 to 3"),
        ("HorizontalPodAutoscaler", {"minReplicas": 2}, "minReplicas from 2 to 3"),
        ("HorizontalPodAutoscaler", {"minReplicas": 3, "maxReplicas": 200}, ""),
        ("HorizontalPodAutoscaler", {"minReplicas": 3, "maxReplicas": 201}, "from 201 to 200"),
        (
            "HorizontalPodAutoscaler",
            {"minReplicas": 3, "metrics": [{"type": "Resource"}]},
            "ContainerResource",
        ),
        ("ScaledObject", {}, "minReplicaCount from 0 to 3"),
        ("ScaledObject", {"minReplicaCount": 3}, ""),
        ("ScaledObject", {"minReplicaCount": 3, "maxReplicaCount": 300}, "Count from 300 to 200"),
        ("ScaledObject", {"minReplicaCount": 3, "idleReplicaCount": 0}, "its idleReplicaCount"),
    ],
)
def test_an_autoscaler_is_told_the_limits_of_a_cluster(kind, limits, advice):
    scaler = thing(kind, "load", {**TARGET, **limits})
    [warning] = warnings(run([deployment(), service(), scaler], ROUTE))
    _, target, rest = warning.partition("kind: PartiCluster, name: orders}.")
    assert target
    assert advice in rest
    assert rest.count(".") == bool(advice)


def test_autoscalers_of_other_workloads_and_those_that_keda_owns_get_no_warning():
    owned = {**SCALER, "metadata": {"name": "a", "ownerReferences": [{"kind": "ScaledObject"}]}}
    targets = [{"name": "carts"}, {"kind": "StatefulSet", "name": "orders"}]
    others = [thing("ScaledObject", "other", {"scaleTargetRef": each}) for each in targets]
    [warning] = warnings(run([deployment(), service(), KEDA, owned, *others], ROUTE))
    assert "ScaledObject queue" in warning


@pytest.mark.parametrize(
    ("name", "fields", "is_warned"),
    [
        ("IP", {"args": ["--host=$(IP)"]}, True),
        ("IP", {"args": ["--bind", "$(IP):8080"]}, True),
        ("IP", {"command": ["sh", "-c", 'serve --listen "http://${IP}:8080"']}, True),
        ("IP", {"env": [{"name": "HTTP_ADDR", "value": "$(IP):8080"}]}, True),
        ("HOST", {}, True),
        ("IP", {}, False),
        ("IP", {"args": ["--host=0.0.0.0", "--advertise-address=$(IP)"]}, False),
        ("IP", {"args": ["--host=$(IP_ANY)"]}, False),
    ],
)
def test_a_server_that_listens_at_the_pods_address_gets_a_warning(name, fields, is_warned):
    variable = {"name": name, "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}
    server = app(**{**fields, "env": [variable, *fields.get("env", ())]})
    found = warnings(run([deployment(containers=[server]), service()], ROUTE))
    assert [f"variable {name}," in each and "0.0.0.0" in each for each in found] == [
        True
    ] * is_warned


def test_warnings_about_the_missing_service_and_the_missing_route():
    result = run([deployment()], ROUTE)
    assert "targetPort 5106" in warnings(result)[0]
    assert result.stderr.index("Switch your Service") < result.stderr.index("kubectl delete")
    result = run([deployment(affinity=APART), service()])
    route, affinity = warnings(result)
    assert ("--route" in route, "scale the Deployment down" in affinity) == (True, True)
    assert patches(result) == []


def test_a_single_pod_may_keep_a_volume_of_one_node():
    result = run([deployment(spec=ONE, volumes=CLAIMED), claim("ReadWriteOnce")])
    assert "stop the Deployment before" in warnings(result)[-1]


@pytest.mark.parametrize("value", [1, 0.5, ".5", "100m", "1k", "1G", "1.5Gi", "129e6"])
def test_a_valid_quantity_is_copied(value):
    resources = {"requests": {"memory": value}}
    cluster = cluster_of(run([deployment(containers=[app(resources=resources)])], ROUTE))
    assert cluster["spec"]["template"]["spec"]["containers"][0]["resources"] == resources


SECURE = {"httpGet": {"port": 8080, "scheme": "HTTPS"}}


@pytest.mark.parametrize(
    ("objects", "cause", "remedy"),
    [
        (
            [deployment(volumes=CLAIMED), claim("ReadWriteOnce")],
            "the claim files",
            "volumeClaimTemplates",
        ),
        (
            [deployment(volumes=[{"name": "disk", "gcePersistentDisk": {}}])],
            "volume disk",
            "ReadWriteMany",
        ),
        ([deployment(volumes=[{"name": "disk", "azureDisk": {}}])], "volume disk", "ReadWriteMany"),
        ([deployment(volumes=[{"name": "parti-x"}])], "parti-x", "Rename"),
        (
            [deployment(initContainers=[{"name": "parti-sidecar", "image": "a"}])],
            "parti-sidecar",
            "Rename",
        ),
        (
            [deployment(containers=[app(ports=[{"containerPort": 5105}])])],
            "Port 5105",
            "listen on another",
        ),
        (
            [deployment(containers=[app(ports=[])]), service(ports=[{"port": 5100}])],
            "Port 5100",
            "listen on another",
        ),
        ([deployment(containers=[app(readinessProbe=SECURE)])], "HTTPS at port 8080", "--port"),
        ([deployment(containers=[app(ports=TWO_PORTS)])], "8080 or 9090", "--port"),
        ([deployment(containers=[app(ports=[])])], "no TCP port", "--port"),
        (
            [deployment(containers=[app(ports=[]), app(name="b", ports=[])]), service()],
            "app, b",
            "--container",
        ),
        ([deployment(annotations={"parti.dev/send-to": "carts"})], "sender for carts", "Remove"),
        ([deployment(dnsPolicy="Default")], "dnsPolicy Default", "ClusterFirst"),
        ([deployment(spec={"replicas": 0})], "0 replicas", "1 to 200"),
        ([deployment(containers=[app(resources={"limits": {"memory": "1GB"}})])], "1GB", "1Gi"),
        ([deployment(containers=[app(resources={"requests": {"cpu": "0,5"}})])], "0,5", "500m"),
        ([paced(3, "half")], "'half'", "a percentage"),
        ([deployment("2048")], "name 2048", "--name"),
        ([deployment("a" * 53)], "a" * 53, "--name"),
        ([deployment(containers=[app(env=[{"name": "A"}] * 2)])], "the variable A", "the last"),
        ([deployment(initContainers=[app(name="b", ports=TWO_PORTS * 2)])], "9090/TCP", "one"),
        ([deployment(hostAliases=[{"ip": "192.0.2.7"}] * 2)], "192.0.2.7", "one entry"),
        ([deployment(imagePullSecrets=[{"name": "pull"}] * 2)], "imagePullSecret pull", "one"),
    ],
)
def test_what_would_not_work_is_refused_with_its_remedy(objects, cause, remedy):
    result = run(objects, ROUTE)
    assert (result.exit_code, result.stdout) == (1, "")
    assert cause in result.stderr
    assert remedy in result.stderr


@pytest.mark.parametrize("kind", ["StatefulSet", "DaemonSet", "Rollout", "ReplicationController"])
@pytest.mark.parametrize("others", [[], [deployment("carts")]])
def test_another_kind_of_workload_is_refused_with_a_remedy(kind, others):
    result = run([{**deployment(), "kind": kind}, *others], "orders", ROUTE)
    assert result.exit_code == 1
    assert f"{kind} orders" in result.stderr
    assert "`kind: Deployment`" in result.stderr


def test_another_protocol_or_another_container_is_no_repeat():
    env, ports = [{"name": "A"}], [{"containerPort": 8080, "protocol": p} for p in ("TCP", "UDP")]
    containers = [app(env=env, ports=ports), app(name="other", env=env, ports=[])]
    assert run([deployment(containers=containers)]).exit_code == 0


def test_the_finalizers_of_the_pods_are_named():
    given = deployment()
    given["spec"]["template"]["metadata"]["finalizers"] = ["example.com/logs"]
    [warning] = warnings(run([given, service()], ROUTE))
    assert "example.com/logs" in warning


SELECTORS = [
    ("AuthorizationPolicy", "selector: {matchLabels: {KEY: VALUE}}"),
    ("DestinationRule", "subsets: [{name: a, labels: {KEY: VALUE}}]"),
    ("Sidecar", "workloadSelector: {labels: {KEY: VALUE}}"),
    ("VirtualService", "http: [{match: [{sourceLabels: {KEY: VALUE}}]}]"),
    ("CiliumNetworkPolicy", "endpointSelector: {matchLabels: {'k8s:KEY': VALUE}}"),
    (
        "CiliumNetworkPolicy",
        "egress: [{toEndpoints: [{matchLabels: {KEY: VALUE, io.kubernetes.pod.namespace: a}}]}]",
    ),
    ("GlobalNetworkPolicy", "selector: KEY == 'VALUE'"),
    ("Server", "podSelector: {matchExpressions: [{key: KEY, operator: In, values: [VALUE]}]}"),
    ("StatefulSet", "template: {spec: {affinity: {labelSelector: {matchLabels: {KEY: VALUE}}}}}"),
    ("Unknown", "selector: {matchLabels: [KEY=VALUE]}"),
]


@pytest.mark.slow_cases
@pytest.mark.parametrize(("kind", "spec"), SELECTORS)
@pytest.mark.parametrize(
    ("key", "value", "is_lost"),
    [("app", "orders", True), ("app", "db", False), ("team", "shop", False)],
)
def test_any_object_that_loses_the_pods_is_named(kind, spec, key, value, is_lost):
    rule = thing(kind, "rule", yaml.safe_load(spec.replace("KEY", key).replace("VALUE", value)))
    given = deployment(labels={"app": "orders", "team": "shop"})
    found = warnings(run([given, service(), rule], ROUTE))
    assert sum(f"{kind} rule selects" in each for each in found) == is_lost
    assert len(found) == is_lost + (kind == "StatefulSet")  # which is also named as passed over


@pytest.mark.parametrize(
    ("kind", "place", "spec", "count"),
    [
        ("ServiceMonitor", "shop", {"selector": OWN}, 0),
        ("Policy", "shop", {"namespaceSelector": OWN}, 0),
        ("PodMonitor", "other", {"selector": OWN}, 0),
        ("PodMonitor", "other", {"selector": OWN, "namespaceSelector": {"any": True}}, 1),
    ],
)
def test_only_selectors_that_reach_the_pods_count(kind, place, spec, count):
    rule = thing(kind, "rule", spec, metadata={"name": "rule", "namespace": place})
    assert len(warnings(run([deployment(), service(), rule], ROUTE, "-n", "shop"))) == count


@pytest.mark.parametrize(
    ("replicas", "scaler", "first"),
    [
        (None, SCALER, "scale particluster orders --replicas=4"),
        (None, KEDA, "parti wait orders"),
        (5, SCALER, "parti wait orders"),
    ],
)
def test_the_steps_reach_the_autoscalers_minimum_before_the_switch(replicas, scaler, first):
    result = run([deployment(spec={"replicas": replicas}), scaler])
    steps = [line for line in result.stderr.splitlines() if line.startswith("  kubectl ")]
    assert first in steps[0]
