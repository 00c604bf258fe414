# Generated from charts/metisfl by hack/manifests; edit the chart.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: metisfl
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.4.0
spec:
  groups:
  - name: metisfl-operator
    rules:
    - alert: MetisflOperatorAbsent
      annotations:
        description: Running federations continue. New federations do not start, and changes have no effect.
        runbook_url: docs/operations/alerts.md#metisfloperatorabsent
        summary: Prometheus finds no MetisFL operator
      expr: absent(metisfl_operator_watch_lag_seconds)
      for: 5m
      labels:
        severity: warning
    - alert: MetisflOperatorWatchBehind
      annotations:
        description: '{{ $labels.pod }} has been behind the API server for {{ $value }} s. After 180 s its liveness probe
          restarts it.'
        runbook_url: docs/operations/alerts.md#metisfloperatorwatchbehind
        summary: The MetisFL operator receives no changes
      expr: max by (namespace, pod) (metisfl_operator_watch_lag_seconds) > 120
      labels:
        severity: warning
    - alert: MetisflOperatorErrors
      annotations:
        description: '{{ $labels.pod }} cannot create or update the objects of federations.'
        runbook_url: docs/operations/alerts.md#metisfloperatorerrors
        summary: The MetisFL operator keeps failing
      expr: sum by (namespace, pod) (rate(metisfl_operator_reconciles_total{result="error"}[10m])) > 0.05
      for: 10m
      labels:
        severity: warning
  - name: metisfl-federations
    rules:
    - alert: MetisflFederationFailed
      annotations:
        description: '`kubectl get mfed -A` lists it, and its condition Failed has the reason.'
        runbook_url: docs/operations/alerts.md#metisflfederationfailed
        summary: A federation has failed
      expr: sum(delta(metisfl_operator_federations{state="failed"}[15m])) > 0
      labels:
        severity: warning
    - alert: MetisflLearnersMissing
      annotations:
        description: '{{ $labels.namespace }}/{{ $labels.federation }} has only {{ $value }} learners ready.'
        runbook_url: docs/operations/alerts.md#metisfllearnersmissing
        summary: Learners are missing
      expr: sum by (namespace, federation) (metisfl_learners{state="ready"}) < sum by (namespace, federation) (metisfl_learners{state="desired"})
      for: 15m
      labels:
        severity: warning
    - alert: MetisflRoundsStalled
      annotations:
        description: '{{ $labels.namespace }}/{{ $labels.federation }} has finished no round for two hours, although learners
          take part in one.'
        runbook_url: docs/operations/alerts.md#metisflroundsstalled
        summary: A round does not end
      expr: sum by (namespace, federation) (increase(metisfl_rounds_committed_total[2h])) == 0 and sum by (namespace, federation)
        (metisfl_learners{state="participating"}) > 0
      for: 30m
      labels:
        severity: warning
    - alert: MetisflUploadsRejected
      annotations:
        description: '{{ $labels.namespace }}/{{ $labels.federation }} has rejected {{ $value | humanize }} uploads within
          half an hour.'
        runbook_url: docs/operations/alerts.md#metisfluploadsrejected
        summary: The controller rejects updates
      expr: sum by (namespace, federation) (increase(metisfl_uploads_total{outcome="rejected"}[30m])) > 10
      labels:
        severity: info
    - alert: MetisflOutputFailing
      annotations:
        description: '{{ $labels.namespace }}/{{ $labels.federation }} cannot write to spec.output. Versions that wait: {{
          $value }}.'
        runbook_url: docs/operations/alerts.md#metisfloutputfailing
        summary: Models do not reach their destination
      expr: sum by (namespace, federation) (metisfl_output_pending) > 0 and sum by (namespace, federation) (increase(metisfl_output_uploads_total{outcome="failed"}[15m]))
        > 0
      for: 15m
      labels:
        severity: warning
