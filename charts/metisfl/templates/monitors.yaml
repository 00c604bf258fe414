{{- if .Values.metrics.monitor.enabled }}
{{- include "metisfl.requireType" (list . .Values.metrics.monitor.kind "metrics.monitor.enabled") }}
{{- $name := include "metisfl.name" . }}
{{- $pods := eq .Values.metrics.monitor.kind "PodMonitor" }}
{{- $endpoints := ternary "podMetricsEndpoints" "endpoints" $pods }}
{{- $selected := include "metisfl.prometheusLabels" (list . .Values.metrics.monitor.labels .Values.metrics.monitor.kind) }}
{{- if .Values.metrics.port }}
{{- if not $pods }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "metisfl.labels" . | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  selector: {{- include "metisfl.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: {{ .Values.metrics.port | int }}, targetPort: metrics, protocol: TCP}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ .Values.metrics.monitor.kind }}
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "metisfl.selectedLabels" (list . $selected) | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  selector:
    matchLabels: {{- include "metisfl.selector" . | nindent 6 }}
  {{ $endpoints }}:
    - port: metrics
      interval: {{ .Values.metrics.monitor.interval }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ .Values.metrics.monitor.kind }}
metadata:
  name: {{ $name }}-controllers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "metisfl.selectedLabels" (list . $selected) | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  namespaceSelector:
    {{- if .Values.namespaces }}
    matchNames: {{- toYaml .Values.namespaces | nindent 6 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: metisfl
      app.kubernetes.io/component: controller
  {{ $endpoints }}:
    - port: http
      path: /metrics
      {{- with .Values.metrics.tokenSecret }}
      authorization:
        credentials: {name: {{ . | quote }}, key: token}
      {{- end }}
      interval: {{ .Values.metrics.monitor.interval }}
{{- end }}
