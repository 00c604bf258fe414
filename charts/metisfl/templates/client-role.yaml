{{- /* For notebooks and pipelines in pods. Nothing is bound to it: see docs/operations/cluster.md. */}}
{{- if .Values.rbac.create }}
{{- range .Values.namespaces | default (list "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if . }}Role{{ else }}ClusterRole{{ end }}
metadata:
  name: {{ include "metisfl.name" $ }}-client
  {{- with . }}
  namespace: {{ . | quote }}
  {{- end }}
  labels: {{- include "metisfl.labels" $ | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
rules:
- apiGroups: [metisfl.dev]
  resources: [federations]
  verbs: [get, list, watch, create, patch, delete]
# The code that `metisfl submit` sends. On OpenShift, making the Federation its owner needs `delete`.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, create, patch, delete]
# A controller's token, bundles, and the logs of learners that were stopped.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get]
# Commands reach a controller through a forwarded port, or else through the API server's proxy.
- apiGroups: [""]
  resources: [pods/portforward]
  verbs: [get, create]
- apiGroups: [""]
  resources: [services/proxy, pods/log]
  verbs: [get]
- apiGroups: [""]
  resources: [pods, events]
  verbs: [get, list]
# To warn if learners cannot reach a package index.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [list]
{{- end }}
{{- end }}
