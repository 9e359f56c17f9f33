{{- /* Helm renders the deepest file first, so the values are checked here. */ -}}
{{- include "parti.checkSections" . -}}
# `helm test`: waits until the operator is ready. With `helm template | kubectl apply`, both start at once.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "parti.operatorName" . }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $given := mergeOverwrite (dict) (.Values.commonLabels | default dict) .Values.podLabels }}
    {{- with omit $given "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/part-of" "app.kubernetes.io/managed-by" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    app.kubernetes.io/name: parti-test
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
    app.kubernetes.io/part-of: parti
    app.kubernetes.io/managed-by: {{ .Release.Service }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 290
  automountServiceAccountToken: false
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  containers:
    - name: ready
      image: {{ include "parti.image" (dict "image" .Values.image "root" .) }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: [python, -c]
      args:
        - |
          import sys, time, urllib.request
          deadline = time.monotonic() + 240
          while True:
              try:
                  with urllib.request.urlopen(sys.argv[1], timeout=10) as answer:
                      print(answer.read().decode())
                  break
              except OSError as error:
                  if time.monotonic() > deadline:
                      sys.exit(f"{sys.argv[1]}: {error}")
                  time.sleep(2)
        - http://{{ include "parti.operatorName" . }}.{{ .Release.Namespace }}.svc:8080/readyz
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        {{- toYaml .Values.securityContext | nindent 8 }}
  {{- with .Values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ . | quote }}
  {{- end }}
  {{- /* Rules about other pods are meant to keep the operator's replicas apart. */}}
  {{- with .Values.affinity.nodeAffinity }}
  affinity:
    nodeAffinity:
      {{- toYaml . | nindent 6 }}
  {{- end }}
