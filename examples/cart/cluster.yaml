# Three pods, each with a worker and a web server; the operator adds the sidecars and a Service.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: cart
spec:
  replicas: 3
  partitions: 64
  template:
    spec:
      containers:
        - name: worker
          image: cart:1
          env:
            - name: STORE
              valueFrom:
                secretKeyRef: {name: cart-database, key: url}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
        - name: web
          image: cart:1
          command: [uvicorn, "examples.cart.web:app", --host, 0.0.0.0]
          ports:
            - {name: web, containerPort: 8000}
          readinessProbe:
            tcpSocket: {port: web}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext: *restricted
