{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "site.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "site.labels" . | nindent 4 }}
  {{- include "site.annotations" (list $) }}
spec:
  podSelector:
    matchLabels: {{- include "site.selector" . | nindent 6 }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.egress }}, Egress{{ end }}]
  {{- with .Values.networkPolicy.egress }}
  egress: {{- toYaml . | nindent 4 }}
  {{- end }}
  ingress: []
{{- end }}
