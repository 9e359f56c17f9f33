"""The types of the fields that the conversion reads. All other fields pass unchecked. Pure."""

from typing import Annotated, Any, Final, Required, TypedDict

import msgspec

__all__ = ["SHAPES", "Named"]

_Texts = dict[str, str]


class _Metadata(TypedDict, total=False):
    name: Required[str]
    namespace: str
    labels: _Texts
    annotations: _Texts
    ownerReferences: list[dict[str, Any]]


class Named(TypedDict):
    """Any object."""

    metadata: _Metadata


class _Requirement(TypedDict, total=False):
    key: Required[str]
    operator: Required[str]
    values: list[str]


class Selector(TypedDict, total=False):
    """A label selector."""

    matchLabels: _Texts
    matchExpressions: list[_Requirement]


class _Port(TypedDict, total=False):
    containerPort: Required[int]
    name: str


class _Request(TypedDict):
    port: int | str


class _Probe(TypedDict, total=False):
    httpGet: _Request
    tcpSocket: _Request
    grpc: _Request


class _Variable(TypedDict, total=False):
    name: Required[str]
    valueFrom: dict[str, dict[str, Any]]


class _Resources(TypedDict, total=False):
    requests: dict[str, Any]
    limits: dict[str, Any]


class _Container(TypedDict, total=False):
    name: Required[str]
    image: Required[str]
    ports: list[_Port]
    command: list[Any]
    args: list[Any]
    env: list[_Variable]
    resources: _Resources
    securityContext: dict[str, Any]
    lifecycle: dict[str, Any]
    readinessProbe: _Probe
    livenessProbe: _Probe
    startupProbe: _Probe


class _Claim(TypedDict):
    claimName: str


class _Volume(TypedDict, total=False):
    name: Required[str]
    persistentVolumeClaim: _Claim


class _HostAlias(TypedDict):
    ip: str


class _Pod(TypedDict, total=False):
    containers: Required[Annotated[list[_Container], msgspec.Meta(min_length=1)]]
    initContainers: list[_Container]
    volumes: list[_Volume]
    hostAliases: list[_HostAlias]
    imagePullSecrets: list[_Texts]
    securityContext: dict[str, Any]
    affinity: dict[str, dict[str, Any]]
    serviceAccount: str
    serviceAccountName: str


class _PodMetadata(TypedDict, total=False):
    labels: _Texts
    annotations: _Texts


class _Template(TypedDict, total=False):
    metadata: _PodMetadata
    spec: Required[_Pod]


class _Strategy(TypedDict, total=False):
    rollingUpdate: dict[str, int | str]


class _DeploymentSpec(TypedDict, total=False):
    template: Required[_Template]
    selector: Selector
    replicas: int
    strategy: _Strategy


class _Deployment(TypedDict):
    spec: _DeploymentSpec


class _ServicePort(TypedDict, total=False):
    port: Required[int]
    targetPort: int | str
    name: str


class _ServiceSpec(TypedDict, total=False):
    selector: _Texts
    ports: list[_ServicePort]


class _Service(TypedDict):
    spec: _ServiceSpec


class _OtherSpec(TypedDict, total=False):
    accessModes: list[str]
    hard: dict[str, Any]
    scaleTargetRef: _Texts
    minReplicas: int
    maxReplicas: int
    minReplicaCount: int
    maxReplicaCount: int


class _Other(TypedDict, total=False):
    spec: _OtherSpec


# The kinds that have a bearing on the conversion.
SHAPES: Final[dict[str, Any]] = {
    "Deployment": _Deployment,
    "Service": _Service,
    "ServiceAccount": _Other,
    "PersistentVolumeClaim": _Other,
    "HorizontalPodAutoscaler": _Other,
    "ScaledObject": _Other,
    "PodDisruptionBudget": _Other,
    "NetworkPolicy": _Other,
    "PodMonitor": _Other,
    "ResourceQuota": _Other,
    "Namespace": _Other,
}
