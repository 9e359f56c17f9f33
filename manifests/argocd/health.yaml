# Argo CD's health check for PartiClusters: a patch of the ConfigMap argocd-cm.
# docs/run/kubernetes.md explains it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: argocd-cm
data:
  resource.customizations.health.parti.dev_PartiCluster: |
    local status = obj.status or {}
    if status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "the operator has not seen this spec yet"}
    end
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    -- The first condition that is True decides.
    local order = {
      {"Paused", "Suspended"},
      {"Stalled", "Degraded"},
      {"Reconciling", "Progressing"},
      {"Degraded", "Degraded"},
      {"Ready", "Healthy"},
    }
    for _, row in ipairs(order) do
      local condition = conditions[row[1]]
      if condition and condition.status == "True" then
        return {status = row[2], message = condition.reason .. ": " .. (condition.message or "")}
      end
    end
    return {status = "Progressing", message = (conditions.Ready or {}).message or "not ready yet"}
