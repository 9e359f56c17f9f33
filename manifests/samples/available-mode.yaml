# A pod that is cut off from the majority goes on for half a minute. In that time a partition may
# have two owners: only for applications whose database fences every write by the epoch.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: available-mode
spec:
  replicas: 5
  partitions: 128
  voters: 5
  mode: Available
  availableFor: 30s
  disruption:
    maxUnavailable: 2
  template:
    spec:
      containers:
        - name: app
          image: ghcr.io/parti-dev/parti-example:0.16.0.dev0
