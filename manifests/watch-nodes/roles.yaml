# Rendered from charts/parti by tools.render_manifests; do not edit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: parti-system-parti-operator-nodes
  labels:
    app.kubernetes.io/name: parti-operator
    app.kubernetes.io/instance: parti
    app.kubernetes.io/version: 0.16.0.dev0
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: parti
rules:
- apiGroups:
  - ''
  resources:
  - nodes
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - persistentvolumes
  verbs:
  - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: parti-system-parti-operator-nodes
  labels:
    app.kubernetes.io/name: parti-operator
    app.kubernetes.io/instance: parti
    app.kubernetes.io/version: 0.16.0.dev0
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: parti
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: parti-system-parti-operator-nodes
subjects:
- kind: ServiceAccount
  name: parti-operator
  namespace: parti-system
