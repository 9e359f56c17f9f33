# The least that makes a cluster: three pods, 64 partitions, everything else by default.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: minimal
spec:
  template:
    spec:
      containers:
        - name: app
          image: ghcr.io/parti-dev/parti-example:0.16.0.dev0
