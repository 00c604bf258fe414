# Generated from charts/metisfl by hack/manifests; edit the chart.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: metisfl
  namespace: metisfl-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/version: 0.12.0
spec:
  groups:
  - name: metisfl-operator
    rules:
    - alert: MetisflOperatorAbsent
      annotations:
        description: Running federations continue. New federations do not start, and changes have no effect.
        runbook_url: docs/reference/alerts.md#metisfloperatorabsent
        summary: Prometheus finds no active MetisFL operator
      expr: absent(metisfl_operator_leader) or max(metisfl_operator_leader) == 0
      for: 5m
      labels:
        severity: warning
    - alert: MetisflOperatorWatchBehind
      annotations:
        description: '{{ $labels.pod }} has been behind the API server for {{ $value }} s. After 180 s its liveness probe
          restarts it.'
        runbook_url: docs/reference/alerts.md#metisfloperatorwatchbehind
        summary: The MetisFL operator receives no changes
      expr: max by (namespace, pod) (metisfl_operator_watch_lag_seconds) > 120
      labels:
        severity: warning
    - alert: MetisflOperatorErrors
      annotations:
        description: '{{ $labels.pod }} cannot create or update the objects of federations.'
        runbook_url: docs/reference/alerts.md#metisfloperatorerrors
        summary: The MetisFL operator keeps failing
      expr: sum by (namespace, pod) (rate(metisfl_operator_reconciles_total{result="error"}[10m])) > 0.05
      for: 10m
      labels:
        severity: warning
    - alert: MetisflNamespaceRefused
      annotations:
        description: Namespace {{ $labels.federation_namespace }} or the operator's Role in it is missing. Its federations
          are not served.
        runbook_url: docs/reference/alerts.md#metisflnamespacerefused
        summary: The MetisFL operator has no access to a namespace
      expr: max by (namespace, federation_namespace) (metisfl_operator_namespace_refused) == 1
      for: 5m
      labels:
        severity: warning
  - name: metisfl-federations
    rules:
    - alert: MetisflControllerUnavailable
      annotations:
        description: '`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` says why the controller
          does not run.'
        reason: '{{ range printf "group by (reason) (metisfl_operator_federation_health{federation_namespace=''%s'', federation=''%s''})"
          $labels.federation_namespace $labels.federation | query }}{{ .Labels.reason }}{{ end }}'
        runbook_url: docs/reference/alerts.md#metisflcontrollerunavailable
        summary: A federation has no controller
      expr: count_over_time(group by (federation_namespace, federation) ( metisfl_operator_federation_condition{condition="ControllerAvailable",
        status="False", reason!~"Suspended|Queued|Expired|Failed"} )[15m:1m]) > 10 or count_over_time(group by (federation_namespace,
        federation) ( metisfl_operator_federation_condition{condition="ControllerAvailable", status="False", reason!~"Suspended|Queued|Failed"}
        and ignoring (condition) metisfl_operator_federation_condition{condition="Progressing", status="False"} and on (federation_namespace,
        federation) ( metisfl_operator_federation_rounds{kind="current"} > 0 or metisfl_operator_federation_condition{reason="NodeLost"})
        )[4m:30s]) > 5
      labels:
        namespace: '{{ $labels.federation_namespace }}'
        severity: warning
    - alert: MetisflFederationBlocked
      annotations:
        description: '`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` says what has to be
          corrected.'
        runbook_url: docs/reference/alerts.md#metisflfederationblocked
        summary: The operator cannot apply a federation
      expr: count_over_time(group by (federation_namespace, federation) ( metisfl_operator_federation_condition{condition="Progressing",
        status="False", reason!~"Suspended|Queued|Completed|Failed"} unless ignoring (condition) metisfl_operator_federation_condition{condition=~"ControllerAvailable|LearnersReady"}
        )[20m:1m]) > 15
      labels:
        namespace: '{{ $labels.federation_namespace }}'
        severity: warning
    - alert: MetisflFederationFailed
      annotations:
        description: '`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` gives the reason.'
        runbook_url: docs/reference/alerts.md#metisflfederationfailed
        summary: A federation has failed
      expr: group by (federation_namespace, federation) (metisfl_operator_federation_condition{condition="Failed", status="True"})
        unless on (federation_namespace, federation) ( last_over_time(metisfl_operator_federation_condition{condition="Failed",
        status="True"}[1d] offset 15m) unless on (federation_namespace, federation) last_over_time(metisfl_operator_federation_condition{condition="Failed",
        status="False"}[15m]))
      labels:
        namespace: '{{ $labels.federation_namespace }}'
        severity: warning
    - alert: MetisflLearnersMissing
      annotations:
        description: '`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` lists the learners
          and their problems.'
        reason: '{{ range printf "group by (reason) (metisfl_operator_federation_health{federation_namespace=''%s'', federation=''%s''})"
          $labels.federation_namespace $labels.federation | query }}{{ .Labels.reason }}{{ end }}'
        runbook_url: docs/reference/alerts.md#metisfllearnersmissing
        summary: Learners are missing
        waiting_for: '{{ range printf "metisfl_awaited_seconds{namespace=''%s'', federation=''%s''}" $labels.federation_namespace
          $labels.federation | query | sortByLabel "learner" }}{{ .Labels.learner }} for {{ humanizeDuration .Value }}; {{
          end }}'
      expr: count_over_time(group by (federation_namespace, federation) ( metisfl_operator_federation_condition{condition="LearnersReady",
        status="False", reason!~"ScaledDown|Starting|WaitingForSites"} and on (federation_namespace, federation) metisfl_operator_federation_condition{condition="ControllerAvailable",
        status="True"} unless (metisfl_operator_federation_condition{reason=~"SitesAway"} and on (federation_namespace, federation)
        label_replace(metisfl_awaited_sites > 0, "federation_namespace", "$1", "namespace", "(.*)")) )[20m:1m]) > 15 or count_over_time(group
        by (federation_namespace, federation) ( metisfl_operator_federation_condition{condition=~"LearnersReady|Progressing",
        reason=~"Starting|WaitingForSites|LearnersMissing"} and on (federation_namespace, federation) metisfl_operator_federation_condition{condition="ControllerAvailable",
        status="True"} unless (metisfl_operator_federation_condition{reason=~"WaitingForSites|LearnersMissing"} and on (federation_namespace,
        federation) label_replace(metisfl_awaited_sites > 0, "federation_namespace", "$1", "namespace", "(.*)")) unless on
        (federation_namespace, federation) label_replace(metisfl_work_stalled{activity="Loading"}, "federation_namespace",
        "$1", "namespace", "(.*)") )[65m:1m]) > 60 or count_over_time(group by (federation_namespace, federation) ( metisfl_operator_federation_condition{condition="LearnersReady",
        status="False"} and ignoring (condition) metisfl_operator_federation_condition{condition="Progressing", status="False"}
        and on (federation_namespace, federation) metisfl_operator_federation_condition{condition="ControllerAvailable", status="True"}
        and on (federation_namespace, federation) ( metisfl_operator_federation_rounds{kind="current"} > 0 or metisfl_operator_federation_condition{reason="NodeLost"})
        unless (metisfl_operator_federation_condition{reason="LearnerLost"} and on (federation_namespace, federation) label_replace(metisfl_awaited_sites
        > 0, "federation_namespace", "$1", "namespace", "(.*)")) )[4m:30s]) > 5
      labels:
        namespace: '{{ $labels.federation_namespace }}'
        severity: warning
    - alert: MetisflRouteNotAccepted
      annotations:
        description: '`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` gives the Gateway''s
          reason.'
        runbook_url: docs/reference/alerts.md#metisflroutenotaccepted
        summary: Sites cannot connect through the Gateway
      expr: count_over_time(group by (federation_namespace, federation) ( metisfl_operator_federation_condition{condition="RouteAccepted",
        status="False"} and on (federation_namespace, federation) metisfl_operator_federation_condition{condition="Progressing",
        status="True"} )[15m:1m]) > 10
      labels:
        namespace: '{{ $labels.federation_namespace }}'
        severity: warning
    - alert: MetisflSiteAwaited
      annotations:
        description: '{{ $labels.namespace }}/{{ $labels.federation }} is waiting for the site {{ $labels.group }}.'
        runbook_url: docs/reference/alerts.md#metisflsiteawaited
        summary: Training waits for a site
      expr: max by (namespace, federation, group) (metisfl_awaited_sites) > 0
      for: 15m
      labels:
        severity: warning
    - alert: MetisflLearnerStalled
      annotations:
        description: The work of {{ $labels.learner }} in {{ $labels.namespace }}/{{ $labels.federation }} has stopped advancing.
        runbook_url: docs/reference/alerts.md#metisfllearnerstalled
        summary: A learner makes no progress
      expr: max by (namespace, federation, learner) (metisfl_work_stalled) > 0
      for: 5m
      labels:
        severity: warning
    - alert: MetisflRoundsStalled
      annotations:
        description: '{{ $labels.namespace }}/{{ $labels.federation }} has finished no round for two hours, although learners
          take part in one.'
        runbook_url: docs/reference/alerts.md#metisflroundsstalled
        summary: A round does not end
      expr: count_over_time((max by (namespace, federation) (metisfl_learners{state="participating"}) > 0)[125m:1m]) > 120
        and sum by (namespace, federation) (increase(metisfl_rounds_committed_total[2h])) == 0 unless max by (namespace, federation)
        (metisfl_round_deadline_timestamp_seconds) > time()
      for: 5m
      labels:
        severity: warning
    - alert: MetisflUploadsRejected
      annotations:
        description: '{{ $labels.namespace }}/{{ $labels.federation }} has rejected {{ $value | humanize }} uploads within
          half an hour.'
        runbook_url: docs/reference/alerts.md#metisfluploadsrejected
        summary: The controller rejects updates
      expr: sum by (namespace, federation) (increase(metisfl_uploads_total{outcome="rejected"}[30m])) > 10
      labels:
        severity: warning
    - alert: MetisflOutputFailing
      annotations:
        description: '{{ $labels.namespace }}/{{ $labels.federation }} cannot write to spec.output. Versions that wait: {{
          $value }}.'
        runbook_url: docs/reference/alerts.md#metisfloutputfailing
        summary: Models do not reach their destination
      expr: sum by (namespace, federation) (metisfl_output_pending) > 0 and sum by (namespace, federation) (increase(metisfl_output_uploads_total{outcome="failed"}[15m]))
        > 0
      for: 15m
      labels:
        severity: warning
