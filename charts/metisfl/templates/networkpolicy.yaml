{{- if .Values.networkPolicies.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "metisfl.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "metisfl.labels" . | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  podSelector:
    matchLabels: {{- include "metisfl.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
    - to:
        - namespaceSelector: {}
          podSelector:
            matchLabels: {app.kubernetes.io/managed-by: metisfl-operator, app.kubernetes.io/component: controller}
      ports:
        - {port: 8080, protocol: TCP}
    {{- /* After `--reuse-values`, operatorEgress is missing. */}}
    {{- with dig "operatorEgress" (list dict) .Values.networkPolicies }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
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
{{- end }}
