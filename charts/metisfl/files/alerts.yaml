groups:
  - name: metisfl-operator
    rules:
      - alert: MetisflOperatorAbsent
        expr: absent(metisfl_operator_leader) or max(metisfl_operator_leader) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus finds no active MetisFL operator
          description: Running federations continue. New federations do not start, and changes have no effect.
      - alert: MetisflOperatorWatchBehind
        expr: max by (namespace, pod) (metisfl_operator_watch_lag_seconds) > 120
        labels: {severity: warning}
        annotations:
          summary: The MetisFL operator receives no changes
          description: "{{ $labels.pod }} has been behind the API server for {{ $value }} s. After 180 s its liveness probe restarts it."
      - alert: MetisflOperatorErrors
        expr: sum by (namespace, pod) (rate(metisfl_operator_reconciles_total{result="error"}[10m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The MetisFL operator keeps failing
          description: "{{ $labels.pod }} cannot create or update the objects of federations."
      - alert: MetisflNamespaceRefused
        expr: max by (namespace, federation_namespace) (metisfl_operator_namespace_refused) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The MetisFL operator has no access to a namespace
          description: "Namespace {{ $labels.federation_namespace }} or the operator's Role in it is missing. Its federations are not served."
  # Alerts that read the conditions from the operator also fire without a controller. Several alerts count minutes
  # instead of using `for`, which would start again whenever a crashing pod is briefly up or the operator is replaced.
  # A pod that holds up a run gets three minutes, once the run has begun or if the pod's node is lost.
  - name: metisfl-federations
    rules:
      - alert: MetisflControllerUnavailable
        expr: >-
          count_over_time(group by (federation_namespace, federation) (
          metisfl_operator_federation_condition{condition="ControllerAvailable", status="False", reason!~"Suspended|Queued|Expired|Failed"}
          )[15m:1m]) > 10
          or count_over_time(group by (federation_namespace, federation) (
          metisfl_operator_federation_condition{condition="ControllerAvailable", status="False", reason!~"Suspended|Queued|Failed"}
          and ignoring (condition)
          metisfl_operator_federation_condition{condition="Progressing", status="False"}
          and on (federation_namespace, federation) (
          metisfl_operator_federation_rounds{kind="current"} > 0 or metisfl_operator_federation_condition{reason="NodeLost"})
          )[4m:30s]) > 5
        labels: {severity: warning, namespace: "{{ $labels.federation_namespace }}"}
        annotations:
          summary: A federation has no controller
          reason: &reason >-
            {{ range printf "group by (reason) (metisfl_operator_federation_health{federation_namespace='%s', federation='%s'})"
            $labels.federation_namespace $labels.federation | query }}{{ .Labels.reason }}{{ end }}
          description: "`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` says why the controller does not run."
      - alert: MetisflFederationBlocked
        # Progressing repeats the problems of the controller and the learners, which have their own alerts.
        expr: >-
          count_over_time(group by (federation_namespace, federation) (
          metisfl_operator_federation_condition{condition="Progressing", status="False", reason!~"Suspended|Queued|Completed|Failed"}
          unless ignoring (condition)
          metisfl_operator_federation_condition{condition=~"ControllerAvailable|LearnersReady"}
          )[20m:1m]) > 15
        labels: {severity: warning, namespace: "{{ $labels.federation_namespace }}"}
        annotations:
          summary: The operator cannot apply a federation
          description: "`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` says what has to be corrected."
      - alert: MetisflFederationFailed
        # A failure is old if it was there 15 minutes ago, and the federation has not been retried since.
        expr: >-
          group by (federation_namespace, federation) (metisfl_operator_federation_condition{condition="Failed", status="True"})
          unless on (federation_namespace, federation) (
          last_over_time(metisfl_operator_federation_condition{condition="Failed", status="True"}[1d] offset 15m)
          unless on (federation_namespace, federation)
          last_over_time(metisfl_operator_federation_condition{condition="Failed", status="False"}[15m]))
        labels: {severity: warning, namespace: "{{ $labels.federation_namespace }}"}
        annotations:
          summary: A federation has failed
          description: "`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` gives the reason."
      - alert: MetisflLearnersMissing
        # Learners without a known problem get an hour, because large images take long to pull.
        # MetisflSiteAwaited reports the sites that a study waits for, and MetisflLearnerStalled loading that hangs.
        expr: >-
          count_over_time(group by (federation_namespace, federation) (
          metisfl_operator_federation_condition{condition="LearnersReady", status="False", reason!~"ScaledDown|Starting|WaitingForSites"}
          and on (federation_namespace, federation)
          metisfl_operator_federation_condition{condition="ControllerAvailable", status="True"}
          unless (metisfl_operator_federation_condition{reason=~"SitesAway"}
          and on (federation_namespace, federation)
          label_replace(metisfl_awaited_sites > 0, "federation_namespace", "$1", "namespace", "(.*)"))
          )[20m:1m]) > 15
          or count_over_time(group by (federation_namespace, federation) (
          metisfl_operator_federation_condition{condition=~"LearnersReady|Progressing", reason=~"Starting|WaitingForSites|LearnersMissing"}
          and on (federation_namespace, federation)
          metisfl_operator_federation_condition{condition="ControllerAvailable", status="True"}
          unless (metisfl_operator_federation_condition{reason=~"WaitingForSites|LearnersMissing"}
          and on (federation_namespace, federation)
          label_replace(metisfl_awaited_sites > 0, "federation_namespace", "$1", "namespace", "(.*)"))
          unless on (federation_namespace, federation)
          label_replace(metisfl_work_stalled{activity="Loading"}, "federation_namespace", "$1", "namespace", "(.*)")
          )[65m:1m]) > 60
          or count_over_time(group by (federation_namespace, federation) (
          metisfl_operator_federation_condition{condition="LearnersReady", status="False"}
          and ignoring (condition)
          metisfl_operator_federation_condition{condition="Progressing", status="False"}
          and on (federation_namespace, federation)
          metisfl_operator_federation_condition{condition="ControllerAvailable", status="True"}
          and on (federation_namespace, federation) (
          metisfl_operator_federation_rounds{kind="current"} > 0 or metisfl_operator_federation_condition{reason="NodeLost"})
          unless (metisfl_operator_federation_condition{reason="LearnerLost"}
          and on (federation_namespace, federation)
          label_replace(metisfl_awaited_sites > 0, "federation_namespace", "$1", "namespace", "(.*)"))
          )[4m:30s]) > 5
        labels: {severity: warning, namespace: "{{ $labels.federation_namespace }}"}
        annotations:
          summary: Learners are missing
          reason: *reason
          waiting_for: >-
            {{ range printf "metisfl_awaited_seconds{namespace='%s', federation='%s'}" $labels.federation_namespace
            $labels.federation | query | sortByLabel "learner" }}{{ .Labels.learner }} for {{ humanizeDuration .Value }}; {{ end }}
          description: "`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` lists the learners and their problems."
      - alert: MetisflRouteNotAccepted
        expr: >-
          count_over_time(group by (federation_namespace, federation) (
          metisfl_operator_federation_condition{condition="RouteAccepted", status="False"}
          and on (federation_namespace, federation)
          metisfl_operator_federation_condition{condition="Progressing", status="True"}
          )[15m:1m]) > 10
        labels: {severity: warning, namespace: "{{ $labels.federation_namespace }}"}
        annotations:
          summary: Sites cannot connect through the Gateway
          description: "`metisfl describe {{ $labels.federation }} -n {{ $labels.federation_namespace }}` gives the Gateway's reason."
      - alert: MetisflSiteAwaited
        expr: >-
          max by (namespace, federation, group) (metisfl_awaited_sites) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Training waits for a site
          description: "{{ $labels.namespace }}/{{ $labels.federation }} is waiting for the site {{ $labels.group }}."
      - alert: MetisflLearnerStalled
        expr: >-
          max by (namespace, federation, learner) (metisfl_work_stalled) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A learner makes no progress
          description: "The work of {{ $labels.learner }} in {{ $labels.namespace }}/{{ $labels.federation }} has stopped advancing."
      - alert: MetisflRoundsStalled
        expr: >-
          count_over_time((max by (namespace, federation) (metisfl_learners{state="participating"}) > 0)[125m:1m]) > 120
          and sum by (namespace, federation) (increase(metisfl_rounds_committed_total[2h])) == 0
          unless max by (namespace, federation) (metisfl_round_deadline_timestamp_seconds) > time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A round does not end
          description: "{{ $labels.namespace }}/{{ $labels.federation }} has finished no round for two hours, although learners take part in one."
      - alert: MetisflUploadsRejected
        expr: >-
          sum by (namespace, federation) (increase(metisfl_uploads_total{outcome="rejected"}[30m])) > 10
        labels: {severity: warning}
        annotations:
          summary: The controller rejects updates
          description: "{{ $labels.namespace }}/{{ $labels.federation }} has rejected {{ $value | humanize }} uploads within half an hour."
      - alert: MetisflOutputFailing
        expr: >-
          sum by (namespace, federation) (metisfl_output_pending) > 0
          and sum by (namespace, federation) (increase(metisfl_output_uploads_total{outcome="failed"}[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Models do not reach their destination
          description: "{{ $labels.namespace }}/{{ $labels.federation }} cannot write to spec.output. Versions that wait: {{ $value }}."
