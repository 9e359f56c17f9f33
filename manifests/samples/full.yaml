# Every field, except those of entities.yaml and gateway.yaml. What is left out has the default that
# `kubectl explain particluster.spec` shows.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: full
  labels:
    team: orders
spec:
  replicas: 5
  partitions: 512
  items:
    - set: regions
      names:
        - {name: eu, weight: 3, data: {currency: EUR}}
        - {name: us}
  voters: 5
  mode: Available
  availableFor: 15s
  lease:
    ttl: 3s
  placement:
    strategy: weighted-consistent-hash
    loadAware: false
    loadBy: time
    weightLabel: example/size
    coalescing:
      quiet: 500ms
      max: 5s
    cooldown: 30s
  rebalance:
    mode: Auto
    maxConcurrentMoves: 8
  timeouts:
    drain: 45s
    handover: 15s
    patience: 20s
    workerGrace: 10s
    unhealthyFailover: 4s
    failure: 10m
  sidecar:
    image: ghcr.io/parti-dev/parti-sidecar:0.16.0.dev0
    imagePullPolicy: IfNotPresent
    logLevel: info
    resources:
      requests:
        cpu: 0.25
        memory: 192Mi
      limits:
        memory: 512Mi
    env:
      - name: PARTI_SNAPSHOT_EVERY_ENTRIES
        value: "50000"
      - name: PARTI_PARKED_AGE_MS_MAX
        value: "10000"
    volumeMounts:
      - {name: company-ca, mountPath: /etc/company-ca}
  storage:
    size: 2Gi
    className: fast
    labels: {velero.io/exclude-from-backup: "true"}
    annotations: {example.com/owner: orders}
    ephemeral: false
    retention:
      whenDeleted: Delete
      whenScaled: Delete
  backup:
    schedule: "0 3 * * *"
    claimName: backups
    keep: 14
    resources:
      requests: {cpu: 100m}
      limits: {cpu: "1"}
    labels: {team: orders}
    annotations: {example/scrape: "false"}
    affinity: {}
    volumeMounts:
      - {name: company-ca, mountPath: /etc/company-ca}
  restore:
    claimName: backups
    path: full
    optional: false
  minReadySeconds: 30
  rollingUpdate:
    maxUnavailable: 25%
    holdOnErrors: true
  disruption:
    maxUnavailable: 2
  service:
    annotations:
      example/visible: "true"
    labels: {team: orders}
    type: NodePort
    externalTrafficPolicy: Local
    ipFamilyPolicy: PreferDualStack
    ports:
      - {name: web, port: 80, targetPort: http, protocol: TCP, appProtocol: http, nodePort: 30080}
  http:
    port: 8081
    container: app
    path: /messages
    concurrency: 128
    order: key
    timeout: 10s
    healthPath: /healthz
    partitionsPath: /partitions
    prepares: true
  tracing:
    endpoint: http://127.0.0.1:4318
    serviceName: orders-sidecar
  volumeClaimTemplates:
    - metadata:
        name: cache
        labels: {team: orders}
        annotations: {example/backup: "no"}
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: standard
        volumeMode: Filesystem
        resources: {requests: {storage: 2Gi}}
  names:
    service: full-members
    disruptionBudget: full-members
    networkPolicy: full-members
    podMonitor: full-members
  networkPolicy:
    enabled: true
    from:
      - namespaceSelector:
          matchLabels: {kubernetes.io/metadata.name: traefik}
  tls:
    enabled: true
    secretName: full-certificate
  monitoring:
    podMonitor: true
    podMonitorLabels: {release: prometheus}
  commonMetadata:
    labels: {team: orders}
    annotations: {example.com/contact: orders@example.com}
  topologySpread: default
  paused: false
  template:
    metadata:
      labels:
        team: orders
      annotations:
        example/scrape: "true"
    spec:
      serviceAccountName: default
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      priorityClassName: orders
      securityContext:
        runAsUser: 1000
        runAsGroup: 1000
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: example/dedicated
          operator: Exists
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 10
              preference:
                matchExpressions:
                  - key: example/size
                    operator: Exists
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              parti.dev/cluster: full
      imagePullSecrets:
        - name: registry
      initContainers:
        - name: migrate
          image: example/orders:1
          command: [migrate]
      containers:
        - name: app
          image: example/orders:1
          imagePullPolicy: IfNotPresent
          command: [serve]
          args: [--port, "8080"]
          env:
            - name: LOG_LEVEL
              value: info
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
          ports:
            - name: http
              containerPort: 8080
              protocol: TCP
          resources:
            requests:
              cpu: "1"
              memory: 512Mi
            limits:
              memory: 1Gi
          volumeMounts:
            - name: scratch
              mountPath: /scratch
          startupProbe:
            tcpSocket:
              port: http
          livenessProbe:
            tcpSocket:
              port: http
          readinessProbe:
            httpGet:
              path: /ready
              port: http
          lifecycle:
            preStop:
              exec:
                command: [sh, -c, "curl -s $PARTI_URL/wait-for-drain?begin=true; flush"]
          securityContext:
            allowPrivilegeEscalation: false
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
      restartPolicy: Always
      volumes:
        - name: scratch
          emptyDir: {}
        - name: company-ca
          configMap: {name: company-ca}
