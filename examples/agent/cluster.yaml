# Three pods, each with a worker and a web server; the operator adds the sidecars and a Service.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: agent
spec:
  replicas: 3
  partitions: 1024  # about seven for each answer that is running
  timeouts: {patience: 2m, handover: 1m}  # a deploy waits for running answers
  template:
    spec:
      containers:
        - name: worker
          image: agent:1
          env:
            - name: STORE
              valueFrom:
                secretKeyRef: {name: agent-database, key: url}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
        - name: web
          image: agent:1
          command: [uvicorn, "examples.agent.web:app", --host, 0.0.0.0, --timeout-graceful-shutdown=60]
          ports:
            - {name: web, containerPort: 8000}
          readinessProbe:
            tcpSocket: {port: web}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext: *restricted
