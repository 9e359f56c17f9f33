{{- if .Values.networkPolicy.enabled }}
# Only what comes in is limited: the addresses of the Kubernetes API differ everywhere.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "parti.operatorName" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "parti.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "parti.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: http
          protocol: TCP
      {{- if .Values.networkPolicy.from }}
      from:
        # The pod of `helm test`.
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: parti-test
              app.kubernetes.io/instance: {{ .Release.Name | quote }}
        {{- toYaml .Values.networkPolicy.from | nindent 8 }}
      {{- end }}
    {{- if (.Values.injection).enabled }}
    # For the API server, which no selector can name.
    - ports:
        - port: webhook
          protocol: TCP
    {{- end }}
{{- end }}
