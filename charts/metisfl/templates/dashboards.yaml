{{- if .Values.dashboards.enabled }}
{{- $operator := .Values.dashboards.grafanaOperator | default dict }}
{{- $suffix := include "metisfl.suffix" . }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
{{- $uid := base $path | trimSuffix ".json" }}
{{- $name := printf "%s-%s-dashboard" (include "metisfl.name" $) (trimPrefix "metisfl-" $uid) }}
{{- $json := $.Files.Get $path }}
{{- if $suffix }}
{{- /* Grafana refuses two dashboards with the same uid, or with the same title in one folder. */}}
{{- $dashboard := $json | replace "/d/metisfl-federation?" (printf "/d/metisfl-federation%s?" $suffix) | fromJson }}
{{- $title := printf "%s (%s/%s)" $dashboard.title $.Release.Namespace $.Release.Name }}
{{- $json = set (set $dashboard "uid" (print $uid $suffix)) "title" $title | toPrettyJson }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "metisfl.selectedLabels" (list $ (toYaml $.Values.dashboards.labels)) | nindent 4 }}
  {{- include "metisfl.annotations" (list $ $.Values.dashboards.annotations) }}
data:
  {{ $uid }}{{ $suffix }}.json: |
{{ $json | indent 4 }}
{{- if $operator.enabled }}
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDashboard
metadata:
  name: {{ $name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "metisfl.labels" $ | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  # Grafana rarely runs in the operator's namespace.
  allowCrossNamespaceImport: true
  instanceSelector:
    matchLabels: {{- $operator.instanceLabels | default dict | toYaml | nindent 6 }}
  configMapRef:
    name: {{ $name | quote }}
    key: {{ $uid }}{{ $suffix }}.json
{{- end }}
{{- end }}
{{- end }}
