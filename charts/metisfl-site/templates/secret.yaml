{{- if .Values.bundle.content }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "site.bundle" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "site.labels" . | nindent 4 }}
  {{- include "site.annotations" (list $) }}
type: Opaque
data:
  bundle.yaml: {{ .Values.bundle.content | b64enc }}
{{- end }}
