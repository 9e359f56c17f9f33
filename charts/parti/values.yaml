# Values of the parti chart. values.schema.json lists them all, so a misspelt one is rejected.

# -- Replicas of the operator. One leads; the others stand by.
replicas: 2

image:
  # -- Image of the operator.
  repository: ghcr.io/parti-dev/parti-operator
  # -- Tag; empty means the chart's appVersion.
  tag: ""
  # -- Digest (sha256:...); if set, it is used instead of the tag.
  digest: ""
  # -- Pull policy of the operator's image.
  pullPolicy: IfNotPresent

sidecarImage:
  # -- Image of the sidecar, for every PartiCluster that does not set its own.
  repository: ghcr.io/parti-dev/parti-sidecar
  # -- Tag; empty means the chart's appVersion.
  tag: ""
  # -- Digest (sha256:...); if set, it is used instead of the tag.
  digest: ""

rolls:
  # -- How many PartiClusters roll to a new sidecar at once after a chart upgrade; the next starts when one is ready. 0: none.
  max: 1

injection:
  # -- Inject a sender sidecar into pods with the annotation parti.dev/send-to. Installs a webhook, which needs cluster-wide permissions and rbac.secrets.
  enabled: false

# -- Secrets for pulling the operator's image.
imagePullSecrets: []

# -- Name of the objects; empty derives it from the release name.
fullnameOverride: ""

watch:
  # -- Manage the PartiClusters of all namespaces; needs a ClusterRole.
  all: false
  # -- Otherwise manage these namespaces, which must exist; empty means the release's namespace.
  namespaces: []
  # -- Also read nodes and persistent volumes, and nothing else outside those namespaces; needs a ClusterRole. watch.all includes it.
  nodes: false

crds:
  # -- Install the CRD of PartiCluster with the chart.
  install: true
  # -- Keep the CRD, and with it every PartiCluster, when the chart is uninstalled.
  keep: true

serviceAccount:
  # -- Create a service account for the operator.
  create: true
  # -- Name of the service account; empty means the operator's name.
  name: ""
  # -- Annotations of the service account.
  annotations: {}

rbac:
  # -- Create the roles that the operator needs and bind them.
  create: true
  # -- Add PartiClusters to the built-in view, edit and admin roles.
  aggregate: true
  # -- Let the operator create PodMonitors; null means yes if the chart creates a ClusterRole, the CRD or a PodMonitor, or if it already could.
  podMonitors: null
  # -- Let the operator keep member certificates in Secrets. Otherwise each PartiCluster needs a Secret in spec.tls.secretName that the operator may read, or spec.tls.enabled false.
  secrets: true
  # -- Grant delete on StatefulSets and Secrets, which OpenShift demands for adopting restored ones; null means only on OpenShift.
  deleteToAdopt: null

log:
  # -- Minimum log level: debug, info, warning or error.
  level: info
  # -- Log format: json or human.
  format: json

# -- Additional environment variables of the operator, as in any container.
extraEnv: []

# -- CPU and memory of the operator. Memory grows by about 30 KB per PartiCluster. The limit fits `watch.nodes` with 5,000 nodes.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    memory: 256Mi

# -- Security context of the operator's pods; the default meets the restricted Pod Security profile.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault

# -- Security context of the operator's container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# -- Labels of every object of the chart, besides the chart's. The operator's pods get `podLabels` instead.
commonLabels: {}
# -- Labels of the operator's pods, besides the chart's.
podLabels: {}
# -- Annotations of the operator's pods.
podAnnotations: {}
# -- Priority class of the operator's pods.
priorityClassName: ""
# -- Labels of the nodes that the operator may run on.
nodeSelector: {}
# -- Taints of nodes that the operator tolerates.
tolerations: []
# -- Affinity rules of the operator's pods.
affinity: {}
# -- How the operator's pods are spread; empty means over nodes and zones, as far as possible.
topologySpreadConstraints: []

podDisruptionBudget:
  # -- Allow only one operator pod to be evicted at a time. Needs two or more replicas.
  enabled: true

networkPolicy:
  # -- Allow only the peers in `from` to reach the operator's pods.
  enabled: false
  # -- NetworkPolicy peers that may scrape metrics; empty means the whole cluster.
  from: []

monitoring:
  podMonitor:
    # -- Create a PodMonitor for the operator; needs the Prometheus operator.
    enabled: false
    # -- Scrape interval.
    interval: 30s
    # -- Labels by which Prometheus selects PodMonitors: this one and those of all PartiClusters.
    labels: {}
  prometheusRule:
    # -- Create the alerts; needs the Prometheus operator.
    enabled: false
    # -- Labels by which Prometheus selects the rules.
    labels: {}
    # -- Names of alerts to omit.
    disabled: []
    # -- URL of docs/runbooks.md; each alert links to its section.
    runbooks: docs/runbooks.md
  dashboards:
    # -- Create ConfigMaps with the dashboards, for Grafana's sidecar.
    enabled: false
    # -- Labels by which Grafana's sidecar selects them.
    labels:
      grafana_dashboard: "1"
    # -- Annotations of the ConfigMaps, such as the folder.
    annotations: {}
