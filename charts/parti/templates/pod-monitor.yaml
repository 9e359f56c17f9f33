{{- with .Values.monitoring.podMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "parti.operatorName" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "parti.labelsWith" (dict "root" $ "labels" .labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "parti.selectorLabels" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .interval }}
      # The namespace of a PartiCluster, which the operator tells, is not that of the operator.
      honorLabels: true
{{- end }}
{{- end }}
