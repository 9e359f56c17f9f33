{{- if .Values.rbac.create }}
{{- if or .Values.watch.all .Values.watch.nodes }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "parti.clusterName" . }}
  labels:
    {{- include "parti.labels" . | nindent 4 }}
rules:
  {{- if .Values.watch.all }}
  {{- include "parti.rules" . | nindent 2 }}
  {{- include "parti.podMonitorRules" (dict "root" . "namespace" "") | nindent 2 }}
  {{- end }}
  # Zones, weights by node label, and whether a node is gone for good.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  # Whether a disk was lost with its node, or lies in the network.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "parti.clusterName" . }}
  labels:
    {{- include "parti.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "parti.clusterName" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "parti.serviceAccountName" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- if not .Values.watch.all }}
{{- range include "parti.namespaces" . | fromJsonArray }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "parti.operatorName" $ }}
  namespace: {{ . | quote }}
  labels:
    {{- include "parti.labels" $ | nindent 4 }}
rules:
  {{- include "parti.rules" $ | nindent 2 }}
  {{- with include "parti.podMonitorRules" (dict "root" $ "namespace" .) }}
  {{- . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "parti.operatorName" $ }}
  namespace: {{ . | quote }}
  labels:
    {{- include "parti.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "parti.operatorName" $ }}
subjects:
  - kind: ServiceAccount
    name: {{ include "parti.serviceAccountName" $ | quote }}
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
{{- end }}
---
# What all replicas of the operator share: the lease by which one is elected, and the CA.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "parti.operatorName" . }}-election
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "parti.labels" . | nindent 4 }}
rules:
  # The name of an object that is being created is not known to the check of rights.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ include "parti.operatorName" . }}]
    verbs: [get, update]
  {{- if ne (toString .Values.rbac.secrets) "false" }}
  # The CA by which members know each other.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "parti.operatorName" . }}-ca]
    verbs: [get, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "parti.operatorName" . }}-election
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "parti.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "parti.operatorName" . }}-election
subjects:
  - kind: ServiceAccount
    name: {{ include "parti.serviceAccountName" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
