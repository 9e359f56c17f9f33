# Rendered from charts/parti by tools.render_manifests; do not edit.
commonLabels:
- kind: PartiCluster
  path: spec/template/metadata/labels
  create: true
templateLabels:
- kind: PartiCluster
  path: spec/template/metadata/labels
  create: true
commonAnnotations:
- kind: PartiCluster
  path: spec/template/metadata/annotations
  create: true
images:
- kind: PartiCluster
  path: spec/sidecar/image
- kind: Deployment
  path: spec/template/metadata/annotations/parti.dev\/sidecar-image
replicas:
- kind: PartiCluster
  path: spec/replicas
  create: true
nameReference:
- kind: Secret
  fieldSpecs:
  - kind: PartiCluster
    path: spec/template/spec/containers/env/valueFrom/secretKeyRef/name
  - kind: PartiCluster
    path: spec/template/spec/initContainers/env/valueFrom/secretKeyRef/name
  - kind: PartiCluster
    path: spec/sidecar/env/valueFrom/secretKeyRef/name
  - kind: PartiCluster
    path: spec/template/spec/containers/envFrom/secretRef/name
  - kind: PartiCluster
    path: spec/template/spec/initContainers/envFrom/secretRef/name
  - kind: PartiCluster
    path: spec/template/spec/volumes/projected/sources/secret/name
  - kind: PartiCluster
    path: spec/template/spec/volumes/secret/secretName
  - kind: PartiCluster
    path: spec/template/spec/volumes/csi/nodePublishSecretRef/name
  - kind: PartiCluster
    path: spec/template/spec/imagePullSecrets/name
  - kind: PartiCluster
    path: spec/tls/secretName
  - kind: PartiCluster
    path: spec/backup/secretName
  - kind: PartiCluster
    path: spec/restore/secretName
  - kind: PartiCluster
    path: spec/entities/store/secretKeyRef/name
- kind: ConfigMap
  fieldSpecs:
  - kind: PartiCluster
    path: spec/template/spec/containers/env/valueFrom/configMapKeyRef/name
  - kind: PartiCluster
    path: spec/template/spec/initContainers/env/valueFrom/configMapKeyRef/name
  - kind: PartiCluster
    path: spec/sidecar/env/valueFrom/configMapKeyRef/name
  - kind: PartiCluster
    path: spec/template/spec/containers/envFrom/configMapRef/name
  - kind: PartiCluster
    path: spec/template/spec/initContainers/envFrom/configMapRef/name
  - kind: PartiCluster
    path: spec/template/spec/volumes/projected/sources/configMap/name
  - kind: PartiCluster
    path: spec/template/spec/volumes/configMap/name
- kind: PersistentVolumeClaim
  fieldSpecs:
  - kind: PartiCluster
    path: spec/template/spec/volumes/persistentVolumeClaim/claimName
  - kind: PartiCluster
    path: spec/backup/claimName
  - kind: PartiCluster
    path: spec/restore/claimName
- kind: ServiceAccount
  fieldSpecs:
  - kind: PartiCluster
    path: spec/template/spec/serviceAccountName
- kind: PriorityClass
  fieldSpecs:
  - kind: PartiCluster
    path: spec/template/spec/priorityClassName
- kind: StorageClass
  fieldSpecs:
  - kind: PartiCluster
    path: spec/storage/className
  - kind: PartiCluster
    path: spec/volumeClaimTemplates/spec/storageClassName
- kind: PartiCluster
  fieldSpecs:
  - kind: HorizontalPodAutoscaler
    path: spec/scaleTargetRef/name
  - kind: Pod
    path: metadata/annotations/parti.dev\/send-to
  - kind: Deployment
    path: spec/template/metadata/annotations/parti.dev\/send-to
  - kind: StatefulSet
    path: spec/template/metadata/annotations/parti.dev\/send-to
  - kind: DaemonSet
    path: spec/template/metadata/annotations/parti.dev\/send-to
  - kind: ReplicaSet
    path: spec/template/metadata/annotations/parti.dev\/send-to
  - kind: Job
    path: spec/template/metadata/annotations/parti.dev\/send-to
  - kind: Rollout
    path: spec/template/metadata/annotations/parti.dev\/send-to
  - kind: CronJob
    path: spec/jobTemplate/spec/template/metadata/annotations/parti.dev\/send-to
  - kind: Service
    path: spec/selector/parti.dev\/cluster
  - kind: NetworkPolicy
    path: spec/podSelector/matchLabels/parti.dev\/cluster
  - kind: PodMonitor
    path: spec/selector/matchLabels/parti.dev\/cluster
  - kind: PartiCluster
    path: spec/template/spec/topologySpreadConstraints/labelSelector/matchLabels/parti.dev\/cluster
  - kind: PartiCluster
    path: spec/template/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels/parti.dev\/cluster
  - kind: PartiCluster
    path: spec/template/spec/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels/parti.dev\/cluster
