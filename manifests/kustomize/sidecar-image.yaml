# Rendered from charts/parti by tools.render_manifests; do not edit.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: parti-operator
  namespace: parti-system
spec:
  template:
    metadata:
      annotations:
        parti.dev/sidecar-image: ghcr.io/parti-dev/parti-sidecar:0.16.0.dev0
    spec:
      containers:
      - name: operator
        env:
        - name: PARTI_OPERATOR_SIDECAR_IMAGE
          value: null
          valueFrom:
            fieldRef:
              fieldPath: metadata.annotations['parti.dev/sidecar-image']
