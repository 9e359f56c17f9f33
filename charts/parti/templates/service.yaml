# Probes and metrics, for `helm test` and for users; Prometheus reads the pods themselves.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "parti.operatorName" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "parti.labels" . | nindent 4 }}
spec:
  type: ClusterIP
  selector:
    {{- include "parti.selectorLabels" . | nindent 4 }}
  ports:
    - name: http
      port: 8080
      targetPort: http
      protocol: TCP
    {{- if (.Values.injection).enabled }}
    - name: webhook
      port: 443
      targetPort: webhook
      protocol: TCP
    {{- end }}
