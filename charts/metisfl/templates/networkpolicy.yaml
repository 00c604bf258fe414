{{- if .Values.networkPolicies.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ printf "%s-ingress" (include "metisfl.name" .) | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "metisfl.labels" . | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  podSelector:
    matchLabels: {{- include "metisfl.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The kubelet's probes.
    - ports:
        - {port: 8081, protocol: TCP}
    {{- $peers := include "metisfl.httpFrom" . | fromJsonArray }}
    {{- if and .Values.metrics.port $peers }}
    - from: {{- toYaml $peers | nindent 8 }}
      ports:
        - {port: {{ .Values.metrics.port | int }}, protocol: TCP}
    {{- end }}
{{- with include "metisfl.operatorEgress" . }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "metisfl.name" $ | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "metisfl.labels" $ | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  podSelector:
    matchLabels: {{- include "metisfl.selector" $ | nindent 6 }}
  policyTypes: [Egress]
  egress: {{- fromJsonArray . | toYaml | nindent 4 }}
{{- end }}
{{- end }}
