# Rendered from charts/parti by tools.render_manifests; do not edit.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- install.yaml
components:
- kustomize
patches:
- path: kustomize/sidecar-image.yaml
