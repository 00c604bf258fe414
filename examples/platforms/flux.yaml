# Add this to a Flux Kustomization, so that it waits for the end of a federation: docs/operations/cluster.md.
spec:
  wait: true
  # Choose more than the run takes. By default, Flux reports a failure after about one `interval`.
  timeout: 24h
  healthCheckExprs:
    - apiVersion: metisfl.dev/v1alpha1
      kind: Federation
      current: status.conditions.exists(c, c.type == 'Complete' && c.status == 'True')
      failed: status.conditions.exists(c, c.type == 'Failed' && c.status == 'True')
