{{- if (.Values.site).name }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "site.name" . }}-site
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "site.labels" . | nindent 4 }}
  {{- include "site.annotations" (list $) }}
data:
  site.yaml: {{ dict "apiVersion" "metisfl.dev/v1alpha1" "kind" "Site" "metadata" (dict "name" .Values.site.name) "spec" .Values.site.spec | toJson | quote }}
{{- end }}
