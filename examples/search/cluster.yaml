# Three pods, each of which searches on one core. More replicas hold more tenants.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: search
spec:
  replicas: 3
  partitions: 64
  template:
    spec:
      containers:
        - name: worker
          image: search:1
          env:
            # NumPy would otherwise start a thread for each core of the node.
            - {name: OMP_NUM_THREADS, value: "1"}
          resources:
            # Ten indexes of 51 MB, and Python itself.
            requests: {cpu: "1", memory: 768Mi}
            limits: {memory: 768Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
