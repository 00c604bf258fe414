# Shows a federation's state in Argo CD: docs/operations/cluster.md.
#   kubectl patch configmap argocd-cm -n argocd --patch-file examples/platforms/argocd-cm.yaml
data:
  resource.customizations.health.metisfl.dev_Federation: |
    local states = {Failed = "Degraded", Complete = "Healthy", Suspended = "Suspended"}
    if obj.status ~= nil and obj.status.conditions ~= nil then
      for _, condition in ipairs(obj.status.conditions) do
        if states[condition.type] ~= nil and condition.status == "True" then
          return {status = states[condition.type], message = condition.message}
        end
      end
    end
    return {status = "Progressing", message = "The run has not ended"}
