# Rendered from charts/parti by tools.render_manifests; do not edit.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configurations:
- transformers.yaml
openapi:
  path: schema.json
