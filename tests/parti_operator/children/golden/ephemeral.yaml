apiVersion: v1
kind: ConfigMap
metadata:
  name: orders-sidecar
  namespace: shop
  labels:
    parti.dev/cluster: orders
    app.kubernetes.io/name: particluster
    app.kubernetes.io/instance: orders
    app.kubernetes.io/component: config
    app.kubernetes.io/managed-by: parti-operator
  annotations:
    parti.dev/spec-hash: 54da5c56ca11871a
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
data:
  sidecar.yaml: |
    cluster_id: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    data_dir: /var/lib/parti/member
    app_address: 127.0.0.1:5100
    peer_address: 0.0.0.0:5101
    admin_address: 0.0.0.0:5102
    http_address: 0.0.0.0:5103
    join:
    - orders-0.orders-peers.shop.svc:5101
    - orders-1.orders-peers.shop.svc:5101
    - orders-2.orders-peers.shop.svc:5101
    - orders-3.orders-peers.shop.svc:5101
    - orders-4.orders-peers.shop.svc:5101
    - orders-peers.shop.svc:5101
    mode: strict
    available_for_ms: 0
    drain_ms: 20000
    handover_ms: 10000
    termination_grace_ms: 40000
    removal_grace_ms: 60000
    log_level: info
---
apiVersion: v1
kind: Service
metadata:
  name: orders-peers
  namespace: shop
  labels:
    parti.dev/cluster: orders
    app.kubernetes.io/name: particluster
    app.kubernetes.io/instance: orders
    app.kubernetes.io/component: peers
    app.kubernetes.io/managed-by: parti-operator
  annotations:
    parti.dev/spec-hash: e0f12535a8452026
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    parti.dev/cluster: orders
  ports:
  - name: parti-peer
    port: 5101
    targetPort: 5101
    protocol: TCP
    appProtocol: tcp
---
apiVersion: v1
kind: Service
metadata:
  name: orders
  namespace: shop
  labels:
    parti.dev/cluster: orders
    app.kubernetes.io/name: particluster
    app.kubernetes.io/instance: orders
    app.kubernetes.io/component: clients
    app.kubernetes.io/managed-by: parti-operator
  annotations:
    parti.dev/spec-hash: 7744aaed12ec6158
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
spec:
  type: ClusterIP
  selector:
    parti.dev/cluster: orders
  ports:
  - name: parti-admin
    port: 5102
    targetPort: 5102
    protocol: TCP
    appProtocol: tcp
  - name: parti-http
    port: 5103
    targetPort: 5103
    protocol: TCP
    appProtocol: http
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders
  namespace: shop
  labels:
    parti.dev/cluster: orders
    app.kubernetes.io/name: particluster
    app.kubernetes.io/instance: orders
    app.kubernetes.io/component: budget
    app.kubernetes.io/managed-by: parti-operator
  annotations:
    parti.dev/spec-hash: 8c0591348471c89e
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      parti.dev/cluster: orders
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orders
  namespace: shop
  labels:
    parti.dev/cluster: orders
    app.kubernetes.io/name: particluster
    app.kubernetes.io/instance: orders
    app.kubernetes.io/component: members
    app.kubernetes.io/managed-by: parti-operator
  annotations:
    parti.dev/spec-hash: 60b602470d034242
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
spec:
  replicas: 3
  serviceName: orders-peers
  podManagementPolicy: Parallel
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      parti.dev/cluster: orders
  template:
    spec:
      containers:
      - name: app
        image: example/orders:1
        env:
        - name: PARTI_ADDRESS
          value: 127.0.0.1:5100
        - name: PARTI_POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
      initContainers:
      - name: parti-sidecar
        image: example/parti-sidecar:1
        imagePullPolicy: IfNotPresent
        command:
        - parti-sidecar
        restartPolicy: Always
        env:
        - name: PARTI_PLAINTEXT
          value: 'true'
        - name: PARTI_CONFIG
          value: /etc/parti/sidecar.yaml
        - name: PARTI_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: PARTI_ADVERTISE_ADDRESS
          value: $(PARTI_NAME).orders-peers.shop.svc:5101
        - name: PARTI_UNHEALTHY_FAILOVER_MS
          value: '4000'
        ports:
        - name: parti-peer
          containerPort: 5101
          protocol: TCP
        - name: parti-admin
          containerPort: 5102
          protocol: TCP
        - name: parti-http
          containerPort: 5103
          protocol: TCP
        startupProbe:
          httpGet:
            path: /startupz
            port: 5103
          periodSeconds: 1
          timeoutSeconds: 5
          failureThreshold: 120
        livenessProbe:
          httpGet:
            path: /healthz
            port: 5103
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        readinessProbe:
          httpGet:
            path: /readyz
            port: 5103
          periodSeconds: 2
          timeoutSeconds: 5
          failureThreshold: 2
        lifecycle:
          preStop:
            exec:
              command:
              - parti
              - prepare-to-stop
              - --wait
              - 20s
        volumeMounts:
        - name: parti-data
          mountPath: /var/lib/parti
        - name: parti-config
          mountPath: /etc/parti
          readOnly: true
        securityContext:
          runAsNonRoot: true
          runAsUser: 65532
          runAsGroup: 65532
          allowPrivilegeEscalation: false
          privileged: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
          seccompProfile:
            type: RuntimeDefault
        resources:
          requests:
            cpu: 100m
            memory: 128Mi
          limits:
            memory: 512Mi
      volumes:
      - name: parti-config
        configMap:
          name: orders-sidecar
      - name: parti-data
        emptyDir: {}
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 40
      automountServiceAccountToken: false
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            parti.dev/cluster: orders
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            parti.dev/cluster: orders
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  parti.dev/cluster: orders
    metadata:
      labels:
        parti.dev/cluster: orders
        app.kubernetes.io/name: particluster
        app.kubernetes.io/instance: orders
        app.kubernetes.io/component: member
        app.kubernetes.io/managed-by: parti-operator
      annotations:
        parti.dev/config-hash: 68ef645dc39e8db3
        kubectl.kubernetes.io/default-container: app
