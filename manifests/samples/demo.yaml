# The example application, in a shape that fits the restricted profile of Pod Security.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: demo
spec:
  replicas: 3
  partitions: 16
  template:
    spec:
      containers:
        - name: app
          image: ghcr.io/parti-dev/parti-example:0.16.0.dev0
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
