# Three pods that serve accounts with plain messages, and save them in PostgreSQL themselves.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: account-messages
spec:
  replicas: 3
  http:
    port: 8080
    healthPath: /readyz
    partitionsPath: /partitions
  template:
    spec:
      containers:
        - name: app
          image: accounts:1
          env:
            - {name: SPRING_PROFILES_ACTIVE, value: messages}
            - name: SPRING_DATASOURCE_URL
              valueFrom:
                secretKeyRef: {name: accounts-database, key: jdbc-url}
            # A frozen owner must not keep the lock on its fence, for which the next owner waits.
            - name: SPRING_DATASOURCE_HIKARI_CONNECTIONINITSQL
              value: SET idle_in_transaction_session_timeout = '10s'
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
