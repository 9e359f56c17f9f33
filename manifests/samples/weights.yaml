# Two large pods carry three times what the others do.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: weights
spec:
  replicas: 6
  partitions: 256
  placement:
    strategy: balanced
    weights:
      - ordinals: 0-1
        weight: 300
  template:
    spec:
      containers:
        - name: app
          image: ghcr.io/parti-dev/parti-example:0.16.0.dev0
