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
    parti.dev/spec-hash: b98f5ec3229b850e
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
    mode: available
    available_for_ms: 90000
    drain_ms: 40000
    handover_ms: 15000
    worker_grace_ms: 8000
    termination_grace_ms: 65000
    removal_grace_ms: 60000
    log_level: debug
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
    example.com/exposed: 'yes'
    parti.dev/spec-hash: 4fdbd2a34c80e08c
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
  - name: http
    port: 8080
    targetPort: 8080
    protocol: TCP
  - name: port-8081-tcp
    port: 8081
    targetPort: 8081
    protocol: TCP
  - name: port-8080-udp
    port: 8080
    targetPort: 8080
    protocol: UDP
  - name: port-9000-tcp
    port: 9000
    targetPort: 9000
    protocol: TCP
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
    parti.dev/spec-hash: 083040f0614edcc1
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
spec:
  maxUnavailable: 2
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      parti.dev/cluster: orders
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: orders
  namespace: shop
  labels:
    parti.dev/cluster: orders
    app.kubernetes.io/name: particluster
    app.kubernetes.io/instance: orders
    app.kubernetes.io/component: network
    app.kubernetes.io/managed-by: parti-operator
  annotations:
    parti.dev/spec-hash: cb671fd24d260dc2
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
spec:
  podSelector:
    matchLabels:
      parti.dev/cluster: orders
  policyTypes:
  - Ingress
  ingress:
  - from:
    - podSelector:
        matchLabels:
          parti.dev/cluster: orders
    - podSelector:
        matchLabels:
          parti.dev/sender-of: orders
    ports:
    - protocol: TCP
      port: 5101
  - from:
    - podSelector:
        matchLabels:
          parti.dev/cluster: orders
    - namespaceSelector: {}
      podSelector:
        matchLabels:
          app.kubernetes.io/name: parti-operator
    ports:
    - protocol: TCP
      port: 5102
  - ports:
    - protocol: TCP
      port: 5103
    - protocol: TCP
      port: 8080
    - protocol: TCP
      port: 8081
    - protocol: UDP
      port: 8080
    - protocol: TCP
      port: 9000
    - protocol: TCP
      port: 1
      endPort: 5099
    - protocol: TCP
      port: 5104
      endPort: 65535
    - protocol: UDP
      port: 1
      endPort: 65535
    - protocol: SCTP
      port: 1
      endPort: 65535
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: orders
  namespace: shop
  labels:
    parti.dev/cluster: orders
    app.kubernetes.io/name: particluster
    app.kubernetes.io/instance: orders
    app.kubernetes.io/component: metrics
    app.kubernetes.io/managed-by: parti-operator
  annotations:
    parti.dev/spec-hash: 696e28664e92fcff
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
spec:
  selector:
    matchLabels:
      parti.dev/cluster: orders
  podTargetLabels:
  - parti.dev/cluster
  podMetricsEndpoints:
  - port: parti-http
    path: /metrics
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
    parti.dev/spec-hash: 4d78b31e1415bd6a
  ownerReferences:
  - apiVersion: parti.dev/v1alpha1
    kind: PartiCluster
    name: orders
    uid: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    controller: true
    blockOwnerDeletion: true
spec:
  replicas: 7
  serviceName: orders-peers
  podManagementPolicy: Parallel
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      parti.dev/cluster: orders
  template:
    metadata:
      labels:
        parti.dev/cluster: orders
        app.kubernetes.io/name: orders
        app.kubernetes.io/instance: orders
        app.kubernetes.io/component: member
        app.kubernetes.io/managed-by: parti-operator
        tier: back
      annotations:
        example.com/team: orders
        parti.dev/config-hash: b5a972093b60a5d3
        kubectl.kubernetes.io/default-container: app
    spec:
      serviceAccountName: orders
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 120
      hostAliases:
      - ip: 10.1.2.3
        hostnames:
        - legacy
      nodeSelector:
        disk: fast
      tolerations:
      - key: orders
        operator: Exists
        effect: NoSchedule
      imagePullSecrets:
      - name: registry
      priorityClassName: important
      securityContext:
        runAsNonRoot: true
        fsGroup: 2000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
        runAsUser: 1000
      initContainers:
      - name: parti-sidecar
        image: example/own-sidecar:3
        imagePullPolicy: Always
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
        - name: PARTI_PARKED_MESSAGES_MAX
          value: '90000'
        - name: PARTI_DRAIN_TOKEN
          value: 67f4aba8f33d62c6
        - name: PARTI_DRAIN_SOURCE
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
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
              - 40s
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
            cpu: 250m
            memory: 256Mi
          limits:
            memory: 512Mi
      - name: migrate
        image: example/migrate:1
        env:
        - name: A
          value: ''
      - name: logs
        image: example/logs:1
        restartPolicy: Always
        ports:
        - containerPort: 9000
        lifecycle:
          preStop:
            httpGet:
              path: /wait-for-drain?pause=true&begin=67f4aba8f33d62c6
              port: 5103
      containers:
      - name: app
        image: example/orders:2
        ports:
        - name: http
          containerPort: 8080
        - name: parti-http
          containerPort: 8081
        - containerPort: 8080
          protocol: UDP
        env:
        - name: PARTI_POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: PARTI_ADDRESS
          value: localhost:5100
        - name: WHO
          value: $(PARTI_POD_NAME)
        resources:
          limits:
            cpu: 2
            memory: 1024Mi
        readinessProbe:
          httpGet:
            path: /
            port: http
        volumeMounts:
        - name: scratch
          mountPath: /scratch
        lifecycle:
          preStop:
            sleep:
              seconds: 2
      - name: proxy
        image: example/proxy:1
        ports:
        - containerPort: 8080
        lifecycle:
          preStop:
            httpGet:
              path: /wait-for-drain?pause=true&begin=67f4aba8f33d62c6
              port: 5103
        env:
        - name: PARTI_ADDRESS
          value: 127.0.0.1:5100
        - name: PARTI_POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
      volumes:
      - name: scratch
        emptyDir:
          sizeLimit: 0.5Gi
      - name: parti-config
        configMap:
          name: orders-sidecar
      topologySpreadConstraints:
      - maxSkew: 2
        topologyKey: rack
        whenUnsatisfiable: DoNotSchedule
  volumeClaimTemplates:
  - metadata:
      name: parti-data
      labels:
        parti.dev/cluster: orders
        parti.dev/cluster-id: 5ba1b1e2-3c1f-4c5e-9d59-0a3f1c2d4e5f
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 5Gi
      storageClassName: fast
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Delete
    whenScaled: Retain
