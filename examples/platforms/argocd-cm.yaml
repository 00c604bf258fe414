# Shows a federation's state in Argo CD: docs/operations/cluster.md.
#   kubectl patch configmap argocd-cm -n argocd --patch-file examples/platforms/argocd-cm.yaml
data:
  resource.customizations.health.metisfl.dev_Federation: |
    -- The reasons that need no repair. All others count as Degraded.
    local states = {
      Completed = "Healthy",
      Suspended = "Suspended",
      Queued = "Progressing",
      Starting = "Progressing",
      WaitingForCleanup = "Progressing",
      InitialModelUnavailable = "Progressing",
      WaitingForSites = "Progressing",
      SitesAway = "Progressing",
      LearnerLost = "Progressing",
    }
    local current = {}
    for _, condition in ipairs(obj.status and obj.status.conditions or {}) do
      if condition.observedGeneration == obj.metadata.generation then
        current[condition.type] = condition
      end
    end
    if current.Progressing == nil then
      return {status = "Progressing", message = "The operator has not seen this spec yet"}
    end
    for _, condition in ipairs({current.Progressing, current.LearnersReady}) do
      if condition.status == "False" then
        return {status = states[condition.reason] or "Degraded", message = condition.reason .. ": " .. condition.message}
      end
    end
    return {status = "Progressing", message = current.Progressing.reason .. ": " .. current.Progressing.message}
