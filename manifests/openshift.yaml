# Rendered from charts/parti by tools.render_manifests; do not edit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: parti-system-parti-operator-adoption
  labels:
    app.kubernetes.io/name: parti-operator
    app.kubernetes.io/instance: parti
    app.kubernetes.io/version: 0.16.0.dev0
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: parti
rules:
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - delete
- apiGroups:
  - ''
  resources:
  - secrets
  verbs:
  - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: parti-system-parti-operator-adoption
  labels:
    app.kubernetes.io/name: parti-operator
    app.kubernetes.io/instance: parti
    app.kubernetes.io/version: 0.16.0.dev0
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: parti
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: parti-system-parti-operator-adoption
subjects:
- kind: ServiceAccount
  name: parti-operator
  namespace: parti-system
