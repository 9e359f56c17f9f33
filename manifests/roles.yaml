# Rendered from charts/parti by tools.render_manifests; do not edit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: parti-system-parti-operator-admin
  labels:
    app.kubernetes.io/name: parti-operator
    app.kubernetes.io/instance: parti
    app.kubernetes.io/version: 0.16.0.dev0
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: parti
    rbac.authorization.k8s.io/aggregate-to-admin: 'true'
rules:
- apiGroups:
  - parti.dev
  resources:
  - particlusters/status
  verbs:
  - patch
- apiGroups:
  - parti.dev
  resources:
  - particlusters/finalizers
  verbs:
  - update
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: parti-system-parti-operator-edit
  labels:
    app.kubernetes.io/name: parti-operator
    app.kubernetes.io/instance: parti
    app.kubernetes.io/version: 0.16.0.dev0
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: parti
    rbac.authorization.k8s.io/aggregate-to-edit: 'true'
    rbac.authorization.k8s.io/aggregate-to-admin: 'true'
rules:
- apiGroups:
  - parti.dev
  resources:
  - particlusters
  verbs:
  - create
  - update
  - patch
  - delete
  - deletecollection
- apiGroups:
  - parti.dev
  resources:
  - particlusters/scale
  verbs:
  - update
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: parti-system-parti-operator-view
  labels:
    app.kubernetes.io/name: parti-operator
    app.kubernetes.io/instance: parti
    app.kubernetes.io/version: 0.16.0.dev0
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: parti
    rbac.authorization.k8s.io/aggregate-to-view: 'true'
rules:
- apiGroups:
  - parti.dev
  resources:
  - particlusters
  - particlusters/status
  - particlusters/scale
  verbs:
  - get
  - list
  - watch
