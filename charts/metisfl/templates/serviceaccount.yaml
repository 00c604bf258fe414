{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "metisfl.serviceAccount" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "metisfl.labels" . | nindent 4 }}
  {{- include "metisfl.annotations" (list $ .Values.serviceAccount.annotations) }}
{{- end }}
