# Three pods that serve accounts as entities. The operator adds a sidecar and an entity host to each.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: accounts
spec:
  replicas: 3
  http:
    port: 8080
  entities:
    store:
      secretKeyRef: {name: accounts-database, key: url}
  template:
    spec:
      containers:
        - name: app
          image: accounts:1
          env:
            # The kubelet cannot reach 127.0.0.1, so the actuator gets a port of its own.
            - {name: MANAGEMENT_SERVER_ADDRESS, value: 0.0.0.0}
            - {name: MANAGEMENT_SERVER_PORT, value: "8081"}
          startupProbe:
            httpGet: {path: /actuator/health/readiness, port: 8081}
            periodSeconds: 2
            failureThreshold: 120
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
