"""Resources that the API server must accept or refuse, with the expected error texts.

The tests of this folder check bounds and types against the JSON schema, and that each CEL rule has
a case. The tests in tests/kube try every case on a real API server.
"""

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

# Changes of the spec's fields by path, such as "storage.size". None removes the field.
Changes = Mapping[str, Any]

_CONTAINER: Mapping[str, Any] = {"name": "app", "image": "example/orders:1"}
_TAKEN_PORTS = "ports 5100 to 5103 of the pod belong to the sidecar"
_GATEWAY: Changes = {
    "gateway": {"port": 8080, "noStaleState": True, "routes": [{"path": "/docs/{key}"}]}
}
_ENTITIES: Changes = {"entities.store.secretKeyRef": {"name": "shop-db", "key": "url"}}
_GOOD_ROUTES = [
    {"path": "/a-b/it's/{key}/", "pattern": "[a-z]+", "mint": False},
    {"path": "/.well-known", "local": True, "header": ""},
    {"path": "/new", "mint": True},
    {"path": "/cart", "cookie": "cart", "mint": True, "sameSite": "None"},
    {"path": "/", "header": "x-tenant", "local": False},
]
# Routes that the CRD and the operator both refuse, with a part of the CRD's message.
BAD_ROUTES = (
    ({"path": "docs/{key}"}, "a route's path begins with /"),
    ({"path": "/docs/{id}"}, "a route's path begins with /"),
    ({"path": "/{key}/*"}, "it needs no wildcard"),
    ({"path": "/docs"}, "exactly one of"),
    ({"path": "/{key}/{key}"}, "exactly one of"),
    ({"path": "/{key}", "header": "x-tenant"}, "exactly one of"),
    ({"path": "/", "query": "q", "local": True}, "a local route has none"),
    ({"path": "/{key}", "mint": True}, "mint cannot be used"),
    ({"path": "/", "cookie": "sid", "sameSite": "Lax"}, "sameSite needs a route that sets"),
    ({"path": "/", "local": True, "pattern": "a"}, "a local route has no key"),
)
_VOLUME: Changes = {"template.spec.volumes": [{"name": "ca", "emptyDir": {}}]}
_TO_BUCKET = {"schedule": "@daily", "url": "s3://backups/orders"}
_WITH_MOUNTS: Mapping[str, Changes] = {
    "sidecar": {},
    "entities": {**_ENTITIES, "http.port": 8080},
    "backup": {"backup.schedule": "@daily", "backup.claimName": "backups"},
}


def _mounting(section: str, name: str, path: str) -> Changes:
    mounts = [{"name": name, "mountPath": path}]
    return {**_VOLUME, **_WITH_MOUNTS[section], f"{section}.volumeMounts": mounts}


# Backups, restores and mounts that the CRD and the operator both refuse, with the CRD's message.
BAD_STORAGE: tuple[tuple[Changes, str], ...] = (
    ({"backup": {**_TO_BUCKET, "url": "s3://b/orders.backup"}}, "a directory, not a file"),
    ({"backup": {**_TO_BUCKET, "url": "s3://b/orders.gz"}}, "a directory, not a file"),
    ({"backup": {**_TO_BUCKET, "labels": {"parti.dev/cluster": "a"}}}, "the job's pods members"),
    ({**_WITH_MOUNTS["backup"], "backup.secretName": "key"}, "backup.secretName needs url"),
    ({"restore": {"claimName": "b", "secretName": "key"}}, "restore.secretName needs url"),
    ({"restore": {"url": "s3://b", "path": "orders"}}, "restore.path needs claimName"),
    ({"restore": {"claimName": "b", "path": "/orders"}}, "a relative path"),
    ({"restore": {"claimName": "b", "path": "a/../.."}}, "a relative path"),
    ({"restore": {"upload": True, "optional": True}}, "restore.optional needs"),
    ({"restore": {"claimName": "b"}, "storage.ephemeral": True}, "restore cannot be used"),
    *((_mounting(each, "other", "/ca"), f"{each}.volumeMounts must") for each in _WITH_MOUNTS),
    *((_mounting(each, "ca", "/etc/parti/ca"), "used by the operator") for each in _WITH_MOUNTS),
)
_WEIGHTLESS = "strategy balanced or weighted-consistent-hash, because the others know no weights"


@dataclass(frozen=True, slots=True)
class Creation:
    """A resource to create. `refusal` is part of the expected error, or empty if it is accepted."""

    title: str
    changes: Changes
    refusal: str = ""
    by_rule: bool = False  # a CEL rule refuses it, not the schema
    name: str = "orders"


@dataclass(frozen=True, slots=True)
class Update:
    """An update of an accepted resource, for CEL rules that compare the old and the new object."""

    title: str
    changes: Changes
    refusal: str = ""
    before: Changes = field(default_factory=dict)


def resource(changes: Changes, name: str = "orders") -> dict[str, Any]:
    """The smallest PartiCluster, with changes."""
    spec: dict[str, Any] = {"template": {"spec": {"containers": [dict(_CONTAINER)]}}}
    for path, value in changes.items():
        *parents, last = path.split(".")
        place = spec
        for parent in parents:
            place = place.setdefault(parent, {})
        if value is None:
            del place[last]
        else:
            place[last] = deepcopy(value)
    return {
        "apiVersion": "parti.dev/v1alpha1",
        "kind": "PartiCluster",
        "metadata": {"name": name},
        "spec": spec,
    }


def _with_port(port: Mapping[str, Any]) -> list[Any]:
    return [{**_CONTAINER, "ports": [port]}]


def _claim(name: str, size: str = "1Gi") -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"resources": {"requests": {"storage": size}}}}


TAKEN = (
    Creation("a derived drain", {"timeouts": {"patience": "5m", "handover": "2m"}}),
    Creation("common labels", {"commonMetadata.labels": {"example.com/team": "shop", "a": ""}}),
    Creation("load by time", {"placement.loadBy": "time"}),
    Creation("a gateway", _GATEWAY),
    Creation(
        "a gRPC gateway",
        {**_GATEWAY, "gateway.protocol": "grpc", "gateway.evictPath": "/shop.Carts/Forget"},
    ),
    Creation("a gateway that just fits", {**_GATEWAY, "gateway.finishTime": "9499ms"}),
    Creation("routes of every form", {**_GATEWAY, "gateway.routes": _GOOD_ROUTES}),
    Creation("entities", {**_ENTITIES, "http.port": 8080}),
    Creation("the gateway's port without a gateway", {"http.port": 5106}),
    Creation("an HTTP server", {"http": {"port": 8080, "path": "/in", "timeout": "5s"}}),
    Creation(
        "a port outside", {"service": {"type": "NodePort", "ports": [{"name": "web", "port": 80}]}}
    ),
    Creation("a volume of its own", {"volumeClaimTemplates": [_claim("cache"), _claim("files")]}),
    Creation("the smallest one", {}),
    Creation("all bounds, low", {"replicas": 1, "partitions": 1, "voters": 1}),
    Creation("all bounds, high", {"replicas": 200, "partitions": 65_536, "voters": 7}),
    Creation("more voters than replicas", {"replicas": 2, "voters": 5}),
    Creation("a composed duration", {"timeouts.failure": "1h30m"}),
    Creation("available for a while", {"mode": "Available", "availableFor": "1h"}),
    Creation("the longest name", {}, name="a" * 52),
    Creation("one weight", {"placement.weights": [{"ordinals": "0-1", "weight": 200}]}),
    Creation("another name for the Service", {"names.service": "orders-members"}),
    Creation("a label for weights", {"placement.weightLabel": "example/size"}),
    Creation(
        "weights on a ring",
        {
            "placement.strategy": "weighted-consistent-hash",
            "placement.weights": [{"ordinals": "7", "weight": 1}],
        },
    ),
    Creation("load counts", {"placement.loadAware": True}),
    Creation("no volumes", {"storage.ephemeral": True}),
    Creation("no class", {"storage.className": ""}),
    Creation("a decimal size", {"storage.size": "1.5Gi"}),
    Creation("a Secret of yours", {"tls.secretName": "orders-certificate"}),
    Creation("no encryption", {"tls.enabled": False}),
    Creation("no evictions", {"disruption.maxUnavailable": 0}),
    Creation("a batch of pods", {"rollingUpdate.maxUnavailable": 10}),
    Creation("a batch in percent", {"rollingUpdate.maxUnavailable": "25%"}),
    Creation(
        "a setting of the sidecar",
        {"sidecar.env": [{"name": "PARTI_SNAPSHOT_EVERY_ENTRIES", "value": "5000"}]},
    ),
    Creation("a fraction as a quantity", {"sidecar.resources.requests": {"cpu": 0.5}}),
    Creation("a backup", {"backup": {"schedule": "*/5 3 * * MON-FRI", "claimName": "backups"}}),
    Creation("a bucket", {"backup": {"schedule": "@daily", "url": "s3://backups/orders"}}),
    Creation("an optional restore", {"restore": {"url": "az://backups", "optional": True}}),
    Creation("a named schedule", {"backup": {"schedule": "@every 6h", "claimName": "backups"}}),
    Creation("numbers as quantities", {"sidecar.resources.limits": {"cpu": 2, "memory": "1Gi"}}),
    Creation(
        "a port of another protocol",
        {"template.spec.containers": _with_port({"containerPort": 5100, "protocol": "UDP"})},
    ),
    Creation("a field of pods", {"template.spec.hostAliases": [{"ip": "10.0.0.1"}]}),
)

REFUSED_BY_SCHEMA = (
    Creation(
        "a schedule with seconds",
        {"backup": {"schedule": "0 0 3 * * *", "claimName": "backups"}},
        "spec.backup.schedule",
    ),
    Creation(
        "a label with a space",
        {"commonMetadata.labels": {"team": "web shop"}},
        "spec.commonMetadata.labels",
    ),
    Creation("a key in a URL", {"restore": {"url": "s3://a:b@c/d"}}, "spec.restore.url"),
    Creation("no template", {"template": None}, "spec.template: Required value"),
    Creation("no containers", {"template.spec.containers": None}, "containers: Required value"),
    Creation("an empty list", {"template.spec.containers": []}, "should have at least 1 items"),
    Creation("a nameless container", {"template.spec.containers": [{}]}, "name: Required value"),
    Creation("no replicas", {"replicas": 0}, "greater than or equal to 1"),
    Creation("too many replicas", {"replicas": 201}, "less than or equal to 200"),
    Creation("replicas as text", {"replicas": "3"}, "must be of type integer"),
    Creation("no partitions", {"partitions": 0}, "greater than or equal to 1"),
    Creation("too many partitions", {"partitions": 65_537}, "less than or equal to 65536"),
    Creation("an even number of voters", {"voters": 2}, "supported values"),
    Creation("too many voters", {"voters": 9}, "supported values"),
    Creation("an unknown mode", {"mode": "Relaxed"}, "supported values"),
    Creation("no unit", {"timeouts.drain": "20"}, "should match"),
    Creation("an unknown unit", {"lease.ttl": "2d"}, "should match"),
    Creation("an unknown strategy", {"placement.strategy": "random"}, "supported values"),
    Creation(
        "ordinals in words",
        {"placement.weights": [{"ordinals": "all", "weight": 1}]},
        "should match",
    ),
    Creation(
        "no weight at all",
        {"placement.weights": [{"ordinals": "0", "weight": 0}]},
        "greater than or equal to 1",
    ),
    Creation("a label with a space", {"placement.weightLabel": "my size"}, "should match"),
    Creation("no moves", {"rebalance.maxConcurrentMoves": 0}, "greater than or equal to 1"),
    Creation("an unknown level", {"sidecar.logLevel": "loud"}, "supported values"),
    Creation("an empty image", {"sidecar.image": ""}, "at least 1 chars"),
    Creation("a negative budget", {"disruption.maxUnavailable": -1}, "equal to 0"),
    Creation("an empty batch", {"rollingUpdate.maxUnavailable": 0}, "equal to 1"),
    Creation("more than all pods", {"rollingUpdate.maxUnavailable": "101%"}, "should match"),
    Creation("retention in doubt", {"storage.retention.whenScaled": "Keep"}, "supported values"),
    Creation("pods that end", {"template.spec.restartPolicy": "Never"}, "supported values"),
    Creation("an unknown spread", {"topologySpread": "wide"}, "supported values"),
)

REFUSED_BY_RULES = (
    *(
        Creation(
            f"a reserved key in common {field}",
            {f"commonMetadata.{field}": {"parti.dev/cluster": "a"}},
            "reserved for the operator",
            by_rule=True,
        )
        for field in ("labels", "annotations")
    ),
    Creation(
        "a gRPC gateway with hooks for partitions",
        {**_GATEWAY, "gateway.protocol": "grpc", "gateway.partitionsPath": "/partitions"},
        "gateway.partitionsPath is not available",
        by_rule=True,
    ),
    *(
        Creation(f"a gateway with {field} {value}", {**_GATEWAY, field: value}, text, by_rule=True)
        for field, value, text in (
            ("http.port", 81, "gateway and http exclude each other"),
            ("gateway.noStaleState", False, "set gateway.evictPath or"),
            ("gateway.container", "web", "gateway.container must name a container"),
            ("gateway.evictPath", "/cache", "gateway.evictPath must contain"),
            *(("gateway.routes", [route], text) for route, text in BAD_ROUTES),
            ("gateway.routes", [{"path": "/{key}", "timeout": "25h"}], "at most 24h"),
            ("gateway.port", 5106, "with a gateway, ports 5100 to 5106"),
            ("gateway.saveTime", "5s", "gateway.finishTime plus gateway.saveTime"),
            ("gateway.finishTime", "9500ms", "gateway.finishTime plus gateway.saveTime"),
            ("gateway.finishTime", "2h", "gateway.finishTime must lie between"),
            ("gateway.saveTime", "2h", "gateway.saveTime must lie between"),
            ("gateway.waitTime", "0s", "gateway.waitTime must lie between"),
        )
    ),
    *(
        Creation(f"http with {changes}", {"http.port": 8080, **changes}, text, by_rule=True)
        for changes, text in (
            ({"http.container": "web"}, "http.container must name a container"),
            ({"http.prepares": True}, "http.prepares needs partitionsPath"),
            ({**_ENTITIES, "http.order": "key"}, "http takes only port and container"),
            ({**_ENTITIES, "http.port": 5107}, "port 5107 of the pod belongs to the entity host"),
        )
    ),
    Creation("entities without a port", _ENTITIES, "entities needs http.port", by_rule=True),
    *(
        Creation(
            f"no time for {field}",
            {**_ENTITIES, "http.port": 8080, field: "0s"},
            f"{field} must lie between",
            by_rule=True,
        )
        for name in ("turnTimeout", "sleepAfter", "rememberCalls")
        for field in [f"entities.{name}"]
    ),
    Creation(
        "an external traffic policy of an internal Service",
        {"service.externalTrafficPolicy": "Local"},
        "service.externalTrafficPolicy needs the type NodePort or LoadBalancer",
        by_rule=True,
    ),
    Creation("a server at a port of the sidecar", {"http.port": 5103}, _TAKEN_PORTS, by_rule=True),
    Creation(
        "no time to answer",
        {"http": {"port": 80, "timeout": "0s"}},
        "http.timeout must lie between",
        by_rule=True,
    ),
    Creation(
        "all ports outside",
        {"service.type": "LoadBalancer"},
        "service.ports must say",
        by_rule=True,
    ),
    Creation(
        "a backup to nowhere", {"backup": {"schedule": "@daily"}}, "exactly one of", by_rule=True
    ),
    Creation(
        "two restores",
        {"restore": {"claimName": "a", "upload": True}},
        "exactly one of",
        by_rule=True,
    ),
    *(
        Creation(f"bad storage {number}", changes, refusal, by_rule=True)
        for number, (changes, refusal) in enumerate(BAD_STORAGE)
    ),
    *(
        Creation(f"a mount of {each}", _mounting(each, "ca", "/etc/parties"))
        for each in _WITH_MOUNTS
    ),
    Creation("dots in a path", {"restore": {"claimName": "b", "path": "a..b/c.backup"}}),
    Creation("a long name", {}, "must have at most 52 characters", by_rule=True, name="a" * 53),
    Creation("a name with a digit first", {}, "must begin with a letter", by_rule=True, name="1a"),
    Creation("a name with a dot", {}, "must begin with a letter", by_rule=True, name="a.b"),
    Creation(
        "a volume with the operator's name",
        {"volumeClaimTemplates": [_claim("parti-data")]},
        "names of volumeClaimTemplates that begin with parti-",
        by_rule=True,
    ),
    Creation(
        "two volumes of one name",
        {"volumeClaimTemplates": [_claim("cache"), _claim("cache")]},
        "needs a name of its own",
        by_rule=True,
    ),
    Creation(
        "the name of the members' Service",
        {"names.service": "orders-peers"},
        "by which the members find each other",
        by_rule=True,
    ),
    Creation("available, but how long", {"mode": "Available"}, "needs availableFor", by_rule=True),
    Creation("strict, but for a while", {"availableFor": "30s"}, "needs mode", by_rule=True),
    Creation(
        "available for nothing",
        {"mode": "Available", "availableFor": "0s"},
        "availableFor must lie between 1ms and 1h",
        by_rule=True,
    ),
    Creation(
        "a failure within a lease",
        {"lease.ttl": "20s", "timeouts.failure": "20s"},
        "timeouts.failure must be longer than lease.ttl",
        by_rule=True,
    ),
    Creation(
        "a handover as long as the drain",
        {"timeouts.handover": "20s"},
        "timeouts.handover must be shorter than timeouts.drain",
        by_rule=True,
    ),
    Creation(
        "load on a ring",
        {"placement.loadAware": True, "placement.strategy": "consistent-hash"},
        "placement.loadAware needs strategy balanced",
        by_rule=True,
    ),
    Creation(
        "weights for turns",
        {
            "placement.strategy": "round-robin",
            "placement.weights": [{"ordinals": "0", "weight": 1}],
        },
        f"placement.weights needs {_WEIGHTLESS}",
        by_rule=True,
    ),
    Creation(
        "a label of weights for turns",
        {"placement.strategy": "round-robin", "placement.weightLabel": "size"},
        f"placement.weightLabel needs {_WEIGHTLESS}",
        by_rule=True,
    ),
    Creation(
        "weights twice",
        {
            "placement.weightLabel": "size",
            "placement.weights": [{"ordinals": "0", "weight": 1}],
        },
        "placement.weights and placement.weightLabel exclude each other",
        by_rule=True,
    ),
    Creation(
        "ordinals backwards",
        {"placement.weights": [{"ordinals": "3-1", "weight": 200}]},
        "the first ordinal of a range must not exceed the last one",
        by_rule=True,
    ),
    Creation(
        "quiet for longer than the longest",
        {"placement.coalescing.quiet": "3s"},
        "placement.coalescing.quiet must not exceed placement.coalescing.max",
        by_rule=True,
    ),
    Creation(
        "a wait of two days",
        {"placement.coalescing.max": "48h"},
        "placement.coalescing.max must be at most 24h",
        by_rule=True,
    ),
    Creation(
        "a cooldown of two days",
        {"placement.cooldown": "48h"},
        "placement.cooldown must be at most 24h",
        by_rule=True,
    ),
    Creation("a short lease", {"lease.ttl": "100ms"}, "lie between 200ms and 1h", by_rule=True),
    Creation("a long drain", {"timeouts.drain": "31m"}, "between 1s and 30m", by_rule=True),
    Creation("long patience", {"timeouts.patience": "31m"}, "must be at most 30m", by_rule=True),
    Creation(
        "patience with a short drain",
        {"timeouts": {"patience": "5m", "handover": "2m", "drain": "1m"}},
        "timeouts.handover must be shorter than timeouts.drain",
        by_rule=True,
    ),
    Creation("no handover", {"timeouts.handover": "0s"}, "be at least 100ms", by_rule=True),
    Creation(
        "an endless grace",
        {"timeouts.workerGrace": "61m"},
        "timeouts.workerGrace must be at most 1h",
        by_rule=True,
    ),
    Creation(
        "an endless grace behind the host",
        {**_ENTITIES, "http.port": 8080, "entities.appGrace": "61m"},
        "entities.appGrace must be at most 1h",
        by_rule=True,
    ),
    Creation(
        "hasty failover", {"timeouts.unhealthyFailover": "2s"}, "between 3s and 1h", by_rule=True
    ),
    Creation("hasty failure", {"timeouts.failure": "9s"}, "between 10s and 24h", by_rule=True),
    Creation(
        "a variable of the operator",
        {"sidecar.env": [{"name": "PARTI_BOOTSTRAP", "value": "true"}]},
        "this variable is set by the operator",
        by_rule=True,
    ),
    Creation(
        "a class for no volume",
        {"storage.ephemeral": True, "storage.className": "fast"},
        "storage.className has no meaning with storage.ephemeral",
        by_rule=True,
    ),
    Creation("a tiny volume", {"storage.size": "1Mi"}, "of at least 16Mi", by_rule=True),
    Creation("a size in words", {"storage.size": "large"}, "must be a quantity", by_rule=True),
    Creation(
        "a second sidecar",
        {"template.spec.containers": [{"name": "parti-sidecar"}]},
        "the container name parti-sidecar belongs to the operator",
        by_rule=True,
    ),
    Creation(
        "a second sidecar that begins first",
        {"template.spec.initContainers": [{"name": "parti-sidecar"}]},
        "the init container name parti-sidecar belongs to the operator",
        by_rule=True,
    ),
    Creation(
        "a port of the sidecar",
        {"template.spec.containers": _with_port({"containerPort": 5103})},
        _TAKEN_PORTS,
        by_rule=True,
    ),
    Creation(
        "a port of the sidecar in an init container",
        {"template.spec.initContainers": _with_port({"containerPort": 5100, "protocol": "TCP"})},
        _TAKEN_PORTS,
        by_rule=True,
    ),
    Creation(
        "a volume of the sidecar",
        {"template.spec.volumes": [{"name": "parti-data", "emptyDir": {}}]},
        "names of volumes that begin with parti- belong to the operator",
        by_rule=True,
    ),
)

CREATIONS = (*TAKEN, *REFUSED_BY_SCHEMA, *REFUSED_BY_RULES)

UPDATES = (
    *(
        Update(
            title,
            {**_GATEWAY, "gateway.routes": [route], "gateway.allowKeyChange": is_allowed},
            refusal,
            before={**_GATEWAY, "gateway.routes": [{"path": "/api", "header": "X-Tenant"}]},
        )
        for title, route, is_allowed, refusal in (
            (
                "another header",
                {"path": "/api", "header": "X-User"},
                False,
                "a route's key changes",
            ),
            (
                "a query for a header",
                {"path": "/api", "query": "tenant"},
                False,
                "a route's key changes",
            ),
            ("an allowed change of a key", {"path": "/api", "cookie": "tenant"}, True, ""),
            ("the same header in lower case", {"path": "/api", "header": "x-tenant"}, False, ""),
            ("a route with a new path", {"path": "/v2", "header": "X-User"}, False, ""),
            ("a route that becomes local", {"path": "/api", "local": True}, False, ""),
            (
                "another header in a route that is not local",
                {"path": "/api", "header": "X-User", "local": False},
                False,
                "a route's key changes",
            ),
        )
    ),
    Update(
        "a key for a local route",
        {**_GATEWAY, "gateway.routes": [{"path": "/api", "header": "X-Tenant"}]},
        before={**_GATEWAY, "gateway.routes": [{"path": "/api", "local": True}]},
    ),
    Update("more pods", {"replicas": 5}),
    Update("another image", {"sidecar.image": "example/parti-sidecar:2"}),
    Update("a larger volume", {"storage.size": "2Gi"}),
    Update("the same lease in other words", {"lease.ttl": "2000ms"}),
    Update("three times the partitions", {"partitions": 192}),
    Update("fewer partitions", {"partitions": 32}, "partitions may only be multiplied"),
    Update("a few more partitions", {"partitions": 96}, "partitions may only be multiplied"),
    Update("another lease", {"lease.ttl": "3s"}, "lease.ttl is immutable"),
    Update("a smaller volume", {"storage.size": "512Mi"}, "storage.size may only grow"),
    Update("no volume", {"storage.ephemeral": True}, "storage.ephemeral is immutable"),
    Update(
        "another volume",
        {"volumeClaimTemplates": [_claim("cache")]},
        "volumeClaimTemplates is immutable",
    ),
    Update(
        "a larger volume of the application",
        {"volumeClaimTemplates": [_claim("cache", "2Gi")]},
        "volumeClaimTemplates is immutable",
        before={"volumeClaimTemplates": [_claim("cache")]},
    ),
    Update(
        "the same volume",
        {"volumeClaimTemplates": [_claim("cache")], "replicas": 5},
        before={"volumeClaimTemplates": [_claim("cache")]},
    ),
    Update("a class", {"storage.className": "fast"}, "storage.className is immutable"),
    Update(
        "another class",
        {"storage.className": "slow"},
        "storage.className is immutable",
        before={"storage.className": "fast"},
    ),
    Update("no class any more", {}, "className is immutable", before={"storage.className": "x"}),
)


def filled_template(change=lambda value: value):
    """Return a pod template with the fields that charts leave empty, each passed to `change`."""
    container = {
        "name": "app",
        "image": "example/app:1",
        "resources": change({"requests": {"cpu": "1"}}),
        "securityContext": change({"runAsUser": 1}),
        "lifecycle": change({"preStop": {"sleep": {"seconds": 1}}}),
    }
    preferred = [{"weight": 1, "preference": {}}]
    nodes = {"preferredDuringSchedulingIgnoredDuringExecution": preferred}
    pod = {
        "containers": [container],
        "initContainers": [container | {"name": "first"}],
        "securityContext": change({"runAsUser": 1}),
        "nodeSelector": change({"pool": "a"}),
        "affinity": change({"nodeAffinity": nodes}),
    }
    metadata = {"labels": change({"a": "b"}), "annotations": change({"a": "b"})}
    return {"metadata": metadata, "spec": pod}
