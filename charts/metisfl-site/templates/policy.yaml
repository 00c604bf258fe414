{{- with .Values.policy }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "site.name" $ }}-policy
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "site.labels" $ | nindent 4 }}
  {{- include "site.annotations" (list $) }}
data:
  policy.yaml: {{ dict "apiVersion" "metisfl.dev/v1alpha1" "kind" "SitePolicy" "spec" . | toJson | quote }}
{{- end }}
