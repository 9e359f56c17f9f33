# An unmodified server: port 80 of the Service passes each request to its key's owner.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: gateway
spec:
  gateway:
    port: 8080
    container: server
    protocol: http
    routes:
      - {path: "/docs/{key}", pattern: "[a-z0-9-]+"}
      - {path: /api, header: X-Tenant, timeout: 30s}
      - {path: /search, query: tenant}
      - {path: /session, cookie: session, mint: true}
      - {path: /static, local: true}
    accessLog: true
    maxRequests: 32
    maxRequestsPerKey: 100
    finishTime: 3s
    saveTime: 1s
    waitTime: 15s
    evictPath: /cache/{key}
    healthPath: /healthz
    partitionsPath: /partitions
    noStaleState: false
    allowKeyChange: false
  networkPolicy:
    enabled: true
  template:
    spec:
      containers:
        - name: server
          image: example/server:1
