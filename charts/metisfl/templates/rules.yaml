{{- if .Values.rules.enabled }}
{{- include "metisfl.requireType" (list . "PrometheusRule" "rules.enabled") }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "metisfl.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  {{- $selected := include "metisfl.prometheusLabels" (list . .Values.rules.labels "PrometheusRule") }}
  labels: {{- include "metisfl.selectedLabels" (list . $selected) | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  {{- include "metisfl.alerts" . | nindent 2 }}
{{- end }}
