# Three pods, each with one copy of the model on one core. More replicas answer more searches.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: embeddings
spec:
  replicas: 3
  partitions: 64
  template:
    spec:
      containers:
        - name: worker
          image: embeddings:1
          env:
            - name: STORE
              valueFrom:
                secretKeyRef: {name: embeddings-database, key: url}
            # NumPy would otherwise start a thread for each core of the node.
            - {name: OMP_NUM_THREADS, value: "1"}
          resources:
            # The model with a batch of the longest texts, and 64 full indexes.
            requests: {cpu: "1", memory: 1280Mi}
            limits: {memory: 1280Mi}
          # Restarts a worker that is frozen or whose calls hang. It passes while the model loads.
          livenessProbe:
            httpGet: {path: "/handlerz?frozen=true", port: 5103}
            periodSeconds: 5
            failureThreshold: 8
            terminationGracePeriodSeconds: 10
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
