{{- with .Values.monitoring.prometheusRule }}
{{- if .enabled }}
{{- $options := . }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "parti.operatorName" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "parti.labelsWith" (dict "root" $ "labels" .labels) | nindent 4 }}
spec:
  groups:
    {{- range $name, $alerts := $.Files.Get "files/alerts.yaml" | fromYaml }}
    - name: {{ $name }}
      rules:
        {{- range $alerts }}
        {{- if not (has .alert $options.disabled) }}
        {{- $link := printf "%s#%s" $options.runbooks (lower .alert) }}
        {{- $annotations := set .annotations "runbook_url" $link }}
        - {{- toYaml (set . "annotations" $annotations) | nindent 10 }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}
{{- end }}
