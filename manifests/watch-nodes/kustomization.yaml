# Rendered from charts/parti by tools.render_manifests; do not edit.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- roles.yaml
patches:
- patch: '{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "parti-operator", "namespace":
    "parti-system"}, "spec": {"template": {"spec": {"containers": [{"name": "operator", "env": [{"name":
    "PARTI_OPERATOR_READ_NODES", "value": "true"}]}]}}}}'
