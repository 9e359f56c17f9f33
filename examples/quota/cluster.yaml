# Three pods with the quota server. Clients call port 80 of the Service "quota".
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: quota
spec:
  replicas: 3
  gateway:
    port: 50051
    protocol: grpc
    healthPath: /grpc.health.v1.Health/Check
    noStaleState: true  # its counts expire
    routes:
      - {path: /quota.Quota, header: x-tenant}
  template:
    spec:
      containers:
        - name: server
          image: quota:1
          resources:
            requests: {cpu: 100m, memory: 128Mi}
