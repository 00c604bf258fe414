{{- if .Values.rules.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "metisfl.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "metisfl.labels" . | nindent 4 }}
    {{- with include "metisfl.prometheusLabels" (list . .Values.rules.labels "PrometheusRule") }}
    {{- . | nindent 4 }}
    {{- end }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  {{- include "metisfl.alerts" . | nindent 2 }}
{{- end }}
