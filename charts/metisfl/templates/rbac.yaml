{{- if .Values.rbac.create }}
{{- $name := include "metisfl.name" . }}
{{- $labels := include "metisfl.labels" . }}
{{- $subject := dict "kind" "ServiceAccount" "name" (include "metisfl.serviceAccount" .) "namespace" .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-leader
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
rules:
{{ include "metisfl.leaderRules" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-leader
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-leader
subjects:
  - {{ toYaml $subject | nindent 4 | trim }}
{{- if .Values.namespaces }}
{{- range .Values.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name | quote }}
  namespace: {{ . | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
rules:
{{ include "metisfl.rules" $ }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name | quote }}
  namespace: {{ . | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name | quote }}
subjects:
  - {{ toYaml $subject | nindent 4 | trim }}
{{- end }}
{{- if .Values.rbac.queues }}
{{- $queues := printf "%s%s-queues" $name (include "metisfl.suffix" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $queues | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
rules:
{{ include "metisfl.queueRules" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $queues | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $queues | quote }}
subjects:
  - {{ toYaml $subject | nindent 4 | trim }}
{{- end }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
rules:
{{ include "metisfl.rules" . }}
{{ include "metisfl.queueRules" . }}
# To watch namespaces and resource types that are created or deleted.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name | quote }}
subjects:
  - {{ toYaml $subject | nindent 4 | trim }}
{{- end }}
{{- if .Values.rbac.aggregate }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}{{ include "metisfl.suffix" . }}-federations-view
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
  {{- include "metisfl.annotations" (list $) }}
rules:
- apiGroups: [metisfl.dev]
  resources: [federations, federations/status]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}{{ include "metisfl.suffix" . }}-federations-edit
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
  {{- include "metisfl.annotations" (list $) }}
rules:
- apiGroups: [metisfl.dev]
  resources: [federations]
  verbs: [create, update, patch, delete, deletecollection]
{{- end }}
{{- end }}
