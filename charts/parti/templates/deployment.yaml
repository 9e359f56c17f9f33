apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "parti.operatorName" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "parti.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels:
      {{- include "parti.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- include "parti.podLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "parti.serviceAccountName" . | quote }}
      automountServiceAccountToken: true
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      terminationGracePeriodSeconds: 30
      containers:
        - name: operator
          image: {{ include "parti.image" (dict "image" .Values.image "root" .) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: PARTI_OPERATOR_POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: PARTI_OPERATOR_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            {{- if .Values.watch.all }}
            - name: PARTI_OPERATOR_ALL_NAMESPACES
              value: "true"
            {{- else }}
            - name: PARTI_OPERATOR_NAMESPACES
              value: {{ include "parti.namespaces" . | fromJsonArray | join "," | quote }}
            {{- if .Values.watch.nodes }}
            - name: PARTI_OPERATOR_READ_NODES
              value: "true"
            {{- end }}
            {{- end }}
            - name: PARTI_OPERATOR_LEASE_NAME
              value: {{ include "parti.operatorName" . }}
            - name: PARTI_OPERATOR_SIDECAR_IMAGE
              value: {{ include "parti.image" (dict "image" .Values.sidecarImage "root" .) }}
            {{- with (.Values.monitoring.podMonitor).labels }}
            - name: PARTI_OPERATOR_POD_MONITOR_LABELS
              value: {{ toJson . | quote }}
            {{- end }}
            {{- /* Values of an older chart, which --reuse-values brings, do not have it. */}}
            {{- with .Values.rolls }}
            - name: PARTI_OPERATOR_ROLLS_MAX
              value: {{ .max | int | quote }}
            {{- end }}
            {{- if (.Values.injection).enabled }}
            - name: PARTI_OPERATOR_WEBHOOK_NAME
              value: senders-{{ include "parti.clusterName" . }}
            {{- end }}
            - name: PARTI_OPERATOR_HTTP_ADDRESS
              value: 0.0.0.0:8080
            - name: PARTI_OPERATOR_LOG_LEVEL
              value: {{ .Values.log.level }}
            - name: PARTI_OPERATOR_LOG_FORMAT
              value: {{ .Values.log.format }}
            {{- /* Every container can write there. An emptyDir would make `kubectl drain` fail. */}}
            - name: TMPDIR
              value: /dev/shm
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
              protocol: TCP
            {{- if (.Values.injection).enabled }}
            - name: webhook
              containerPort: 8443
              protocol: TCP
            {{- end }}
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- /* The scheduler ignores the default constraints below on nodes without a zone label. */}}
      {{- $affinity := deepCopy (.Values.affinity | default dict) }}
      {{- $preferred := "preferredDuringSchedulingIgnoredDuringExecution" }}
      {{- if not (or .Values.topologySpreadConstraints $affinity.podAffinity $affinity.podAntiAffinity (get ($affinity.nodeAffinity | default dict) $preferred)) }}
      {{- $selector := dict "matchLabels" (include "parti.selectorLabels" . | fromYaml) }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
      {{- $_ := set $affinity "podAntiAffinity" (dict $preferred (list (dict "weight" 100 "podAffinityTerm" $term))) }}
      {{- end }}
      {{- with $affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- if .Values.topologySpreadConstraints }}
        {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
        {{- else }}
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "parti.selectorLabels" $ | nindent 14 }}
        {{- end }}
        {{- end }}
