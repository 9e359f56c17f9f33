apiVersion: v2
name: parti
description: Cluster sharding for Kubernetes. Partitions with exactly one owner among an application's pods.
type: application
version: 0.16.0-dev0
appVersion: 0.16.0.dev0
# 1.29 is the first release with restartable init containers and with quantity() in CEL.
kubeVersion: ">=1.29.0-0"
icon: data:image/svg+xml;base64,PHN2ZyB4bWxucz0iaHR0cDovL3d3dy53My5vcmcvMjAwMC9zdmciIHZpZXdCb3g9IjAgMCA2NCA2NCI+PGcgZmlsbD0iIzJmNmY5ZiI+PGNpcmNsZSBjeD0iMzIiIGN5PSIxNCIgcj0iMTAiLz48Y2lyY2xlIGN4PSIxNCIgY3k9IjQ2IiByPSIxMCIvPjxjaXJjbGUgY3g9IjUwIiBjeT0iNDYiIHI9IjEwIi8+PC9nPjxwYXRoIGQ9Ik0zMiAxNCAxNCA0NkgzNnoiIGZpbGw9Im5vbmUiIHN0cm9rZT0iIzJmNmY5ZiIgc3Ryb2tlLXdpZHRoPSIzIi8+PC9zdmc+
sources: [https://github.com/parti-dev/parti]
keywords: [operator, sharding, partitions, raft, routing, sidecar]
maintainers:
  - name: the parti developers
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Full Lifecycle
  artifacthub.io/prerelease: "true"
  artifacthub.io/changes: |
    - kind: added
      description: Operator, PartiCluster and this chart
  artifacthub.io/crds: |
    - kind: PartiCluster
      version: v1alpha1
      name: particlusters.parti.dev
      displayName: Sharded application
      description: Pods that share partitions
  artifacthub.io/crdsExamples: |
    - apiVersion: parti.dev/v1alpha1
      kind: PartiCluster
      metadata:
        name: orders
      spec:
        replicas: 3
        partitions: 64
        template:
          spec:
            containers:
              - name: app
                image: example/orders:1
  artifacthub.io/images: |
    - name: parti-operator
      image: ghcr.io/parti-dev/parti-operator:0.16.0.dev0
    - name: parti-sidecar
      image: ghcr.io/parti-dev/parti-sidecar:0.16.0.dev0
