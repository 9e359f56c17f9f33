# Three editors behind port 80 of the Service "docs". Each document is open in one of them.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: docs
spec:
  replicas: 3
  gateway:
    port: 8080
    noStaleState: true  # it reloads a document whose epoch has changed
    routes:
      - {path: "/docs/{key}", pattern: "[a-z0-9-]+"}
      - {path: /edit, local: true}
  template:
    spec:
      containers:
        - name: server
          image: docs:1
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
