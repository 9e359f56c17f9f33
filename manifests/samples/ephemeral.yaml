# Without volumes: the state of a member goes with its pod. For development, and for applications
# that can bear that the cluster is gone when most of its pods go at the same time.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: ephemeral
spec:
  replicas: 3
  partitions: 16
  storage:
    ephemeral: true
  template:
    spec:
      containers:
        - name: app
          image: ghcr.io/parti-dev/parti-example:0.16.0.dev0
