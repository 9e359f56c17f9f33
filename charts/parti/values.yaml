# Values of the parti chart. Each stands in values.schema.json too, so a misspelt one is refused.

# -- Replicas of the operator. One acts, the others wait to take over.
replicas: 2

image:
  # -- Image of the operator.
  repository: ghcr.io/parti-dev/parti-operator
  # -- Tag; empty means the chart's appVersion.
  tag: ""
  # -- Digest (sha256:...); if set, it is used instead of the tag.
  digest: ""
  # -- When the image is pulled.
  pullPolicy: IfNotPresent

sidecarImage:
  # -- Image of the sidecar, for every PartiCluster that names no other.
  repository: ghcr.io/parti-dev/parti-sidecar
  # -- Tag; empty means the chart's appVersion.
  tag: ""
  # -- Digest (sha256:...); if set, it is used instead of the tag.
  digest: ""

rolls:
  # -- PartiClusters that get a new sidecar from an upgrade of this chart at a time; the next one begins when the one before is ready. 0: none.
  max: 1

injection:
  # -- Give pods with the annotation parti.dev/send-to a sidecar that sends. Installs a webhook, which needs rights on the whole Kubernetes cluster, and rbac.secrets.
  enabled: false

# -- Secrets for pulling the operator's image.
imagePullSecrets: []

# -- Name of the objects; empty means one made from the release's name.
fullnameOverride: ""

watch:
  # -- Look after the PartiClusters of all namespaces; needs a ClusterRole.
  all: false
  # -- Or only of these namespaces, which must exist; empty means that of the release.
  namespaces: []

crds:
  # -- Install the CRD of PartiCluster with the chart.
  install: true
  # -- Keep the CRD, and with it every PartiCluster, when the chart is uninstalled.
  keep: true

serviceAccount:
  # -- Make a service account for the operator.
  create: true
  # -- Its name; empty means the operator's name.
  name: ""
  # -- Annotations of the service account.
  annotations: {}

rbac:
  # -- Make the roles that the operator needs and bind them.
  create: true
  # -- Let the roles view, edit and admin of Kubernetes cover PartiClusters.
  aggregate: true
  # -- Let the operator make PodMonitors; null means if the chart makes a ClusterRole, the CRD or a PodMonitor, or if it already could.
  podMonitors: null
  # -- Let the operator keep the certificates of members in Secrets. Without, each PartiCluster names a Secret by spec.tls.secretName, or is not encrypted.
  secrets: true

log:
  # -- Least severe events that are written: debug, info, warning or error.
  level: info
  # -- json for machines, human for people.
  format: json

# -- Further environment variables of the operator, as in any container.
extraEnv: []

# -- Processor time and memory of the operator. Memory grows by about 30 KB per PartiCluster.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    memory: 256Mi

# -- Rights of the operator's pods; these fit the restricted profile of Pod Security.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault

# -- Rights of the operator's container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# -- Labels of the operator's pods, besides the chart's.
podLabels: {}
# -- Annotations of the operator's pods.
podAnnotations: {}
# -- Priority of the operator's pods.
priorityClassName: ""
# -- Labels of the nodes that the operator may run on.
nodeSelector: {}
# -- Taints of nodes that the operator tolerates.
tolerations: []
# -- Near what, or away from what, the operator's pods are placed.
affinity: {}
# -- How the operator's pods are spread; empty means over nodes and zones, as far as possible.
topologySpreadConstraints: []

podDisruptionBudget:
  # -- Let evictions take one pod of the operator at a time. Made only with two replicas or more.
  enabled: true

networkPolicy:
  # -- Allow nobody but `from` to reach the operator's pods.
  enabled: false
  # -- Who may fetch metrics, as in a NetworkPolicy; empty means everybody in the cluster.
  from: []

monitoring:
  podMonitor:
    # -- Make a PodMonitor for the operator; needs the Prometheus operator.
    enabled: false
    # -- How often metrics are fetched.
    interval: 30s
    # -- Labels by which Prometheus selects PodMonitors: this one and those of all PartiClusters.
    labels: {}
  prometheusRule:
    # -- Make the alerts; needs the Prometheus operator.
    enabled: false
    # -- Labels by which Prometheus selects the rules.
    labels: {}
    # -- Names of alerts that are left out.
    disabled: []
    # -- Where people can read docs/runbooks.md; alerts link to their section of it.
    runbooks: docs/runbooks.md
  dashboards:
    # -- Make ConfigMaps with the dashboards, for Grafana's sidecar.
    enabled: false
    # -- Labels by which Grafana's sidecar selects them.
    labels:
      grafana_dashboard: "1"
    # -- Annotations of the ConfigMaps, such as the folder.
    annotations: {}
