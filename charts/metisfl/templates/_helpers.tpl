{{/* The name of everything the chart makes; a release called metisfl needs no second half. */}}
{{- define "metisfl.name" -}}
{{- if contains .Chart.Name .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* For names that are global in the cluster or in Grafana. Several releases are only possible with `namespaces`. */}}
{{- define "metisfl.suffix" -}}
{{- if .Values.namespaces }}-{{ printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 8 }}{{ end -}}
{{- end -}}

{{/* Whether the chart may read other objects. Helm fails if that is forbidden, and who creates ClusterRoles may. */}}
{{- define "metisfl.mayLookUp" -}}
{{- if and .Values.rbac.create (not .Values.namespaces) }}true{{ end -}}
{{- end -}}

{{/*
Refuses a value whose type of Prometheus Operator the cluster lacks. Arguments: the chart's context, the type and the value.
Without a cluster, as in `helm template`, the lookup finds nothing.
*/}}
{{- define "metisfl.requireType" -}}
{{- $chart := index . 0 -}}
{{- $isServed := $chart.Capabilities.APIVersions.Has (print "monitoring.coreos.com/v1/" (index . 1)) -}}
{{- if and (not $isServed) (include "metisfl.mayLookUp" $chart) -}}
{{- if lookup "v1" "Namespace" "" "kube-system" -}}
{{- fail (printf "%s needs Prometheus Operator, and this cluster has no type %s. Install it first, or configure a plain Prometheus instead (docs/start/dashboards.md)" (index . 2) (index . 1)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Peers that may reach controllers' REST port and the operator's metrics, as JSON: Prometheus, httpFrom, and the API server's proxy. */}}
{{- define "metisfl.httpFrom" -}}
{{- $peers := .Values.networkPolicies.httpFrom | default list -}}
{{- /* After `--reuse-values`, the values that earlier releases did not have are missing. */ -}}
{{- if dig "allowPrometheus" true .Values.networkPolicies -}}
{{- $prometheus := dict "matchLabels" (dict "app.kubernetes.io/name" "prometheus") -}}
{{- $name := dig "prometheusNamespace" "monitoring" .Values.networkPolicies -}}
{{- $namespace := dict "matchLabels" (dict "kubernetes.io/metadata.name" $name) -}}
{{- $peers = prepend $peers (dict "namespaceSelector" $namespace "podSelector" $prometheus) -}}
{{- end -}}
{{- if and .Values.networkPolicies.allowApiServer (include "metisfl.mayLookUp" .) (.Capabilities.APIVersions.Has "discovery.k8s.io/v1") -}}
{{- range (lookup "discovery.k8s.io/v1" "EndpointSlice" "default" "kubernetes").endpoints -}}
{{- range .addresses -}}
{{- $peers = append $peers (dict "ipBlock" (dict "cidr" (printf "%s/%s" . (ternary "128" "32" (contains ":" .))))) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $peers -}}
{{- end -}}

{{/*
Labels by which Prometheus selects a monitor or rule: those given, or else those that the first Prometheus with such a
selector asks for. Arguments: the chart's context, the given labels, and the kind of the object.
*/}}
{{- define "metisfl.prometheusLabels" -}}
{{- $chart := index . 0 -}}
{{- $labels := index . 1 -}}
{{- $selector := printf "%sSelector" (index . 2 | trimPrefix "Prometheus" | untitle) -}}
{{- if and (not $labels) (include "metisfl.mayLookUp" $chart) ($chart.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/Prometheus") -}}
{{- $own := include "metisfl.ownLabels" $chart | fromYaml -}}
{{- range (lookup "monitoring.coreos.com/v1" "Prometheus" "" "").items -}}
{{- $wanted := dig $selector "matchLabels" dict .spec -}}
{{- range keys $own }}{{ $wanted = omit $wanted . }}{{ end -}}
{{- $labels = $labels | default $wanted -}}
{{- end -}}
{{- end -}}
{{- with $labels }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- define "metisfl.selector" -}}
app.kubernetes.io/name: metisfl-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "metisfl.ownLabels" -}}
{{ include "metisfl.selector" . }}
app.kubernetes.io/part-of: metisfl
app.kubernetes.io/component: operator
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | quote }}
{{- end -}}

{{- define "metisfl.labels" -}}
{{- include "metisfl.moreLabels" (list (include "metisfl.ownLabels" .) "commonLabels" .Values.commonLabels) -}}
{{- end -}}

{{/*
Labels of an object that Prometheus or Grafana selects. Arguments: the chart's context, and the selected labels as YAML.
They replace common labels with the same key, because Flux and Kustomize refuse a key that is there twice.
*/}}
{{- define "metisfl.selectedLabels" -}}
{{- merge dict (last . | fromYaml) (include "metisfl.labels" (first .) | fromYaml) | toYaml -}}
{{- end -}}

{{- define "metisfl.podLabels" -}}
{{- include "metisfl.moreLabels" (list (include "metisfl.labels" .) "podLabels" .Values.podLabels) -}}
{{- end -}}

{{/* The field `annotations` of an object, if it has any. Arguments: the chart's context, and optionally its own ones. */}}
{{- define "metisfl.annotations" -}}
{{- with merge dict (rest . | first | default dict) ((first .).Values.commonAnnotations | default dict) }}
  annotations: {{- toYaml . | nindent 4 }}
{{- end -}}
{{- end -}}

{{/*
Labels, followed by the user's. Arguments: the labels as YAML, and the name and content of the value with the user's.
A key that is there twice could hide the pods from their selector.
*/}}
{{- define "metisfl.moreLabels" -}}
{{- $own := index . 0 -}}
{{- $own -}}
{{- range $key, $value := index . 2 }}
{{- if hasKey (fromYaml $own) $key }}
{{- fail (printf "%s: %s is set by the chart; leave it out" (index $ 1) $key) }}
{{- end }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end -}}

{{- define "metisfl.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "metisfl.name" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{/* User and group of pods; empty where the platform chooses them, as OpenShift does. */}}
{{- define "metisfl.user" -}}
{{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") -}}
{{- with .Values.runAsUser }}{{ . | int64 }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* What the operator may do where Federations live; nothing is granted by wildcard. */}}
{{- define "metisfl.rules" -}}
- apiGroups: [metisfl.dev]
  resources: [federations]
  verbs: [get, list, watch, patch, create, delete]
- apiGroups: [metisfl.dev]
  resources: [federations/status]
  verbs: [get, patch]
# Needed to set owner references with blockOwnerDeletion.
- apiGroups: [metisfl.dev]
  resources: [federations/finalizers]
  verbs: [update]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services, configmaps]
  verbs: [get, list, watch, create, patch, delete]
# Certificates and tokens of federations. The operator lists and watches only those with its label, which RBAC cannot express.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, list, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies, ingresses]
  verbs: [get, list, watch, create, patch, delete]
# controller.expose.type Gateway.
- apiGroups: [gateway.networking.k8s.io]
  resources: [tlsroutes]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
# The operator never deletes claims. It removes their owner to keep a model, and with the admission plug-in
# OwnerReferencesPermissionEnforcement, as on OpenShift, only those who may delete an object may change its owner.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
# `delete` is for learners without a volume whose node is lost.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, delete]
# To keep the end of learners' logs when their pods are stopped.
- apiGroups: [""]
  resources: [pods/log]
  verbs: [get]
- apiGroups: [""]
  resources: [events]
  verbs: [get, list, create, patch]
# For federations that wait in a queue of Kueue.
- apiGroups: [kueue.x-k8s.io]
  resources: [workloads]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [kueue.x-k8s.io]
  resources: [workloads/status]
  verbs: [patch]
{{- end -}}

{{/* What the operator needs in its own namespace to elect a leader. `create` cannot be limited to a name. */}}
{{- define "metisfl.leaderRules" -}}
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [{{ include "metisfl.name" . | quote }}]
  verbs: [get, patch]
{{- end -}}

{{/* How the operator's pods are replaced. Recreate would wait for a pod on a lost node, and start no other. */}}
{{- define "metisfl.strategy" -}}
{{- $needsOwnNode := dig "podAntiAffinity" "requiredDuringSchedulingIgnoredDuringExecution" list (.Values.affinity | default dict) -}}
{{- if .Values.strategy -}}
{{ toYaml .Values.strategy }}
{{- else -}}
type: RollingUpdate
rollingUpdate:
  maxSurge: {{ if $needsOwnNode }}0{{ else }}1{{ end }}
  maxUnavailable: {{ if $needsOwnNode }}1{{ else }}0{{ end }}
{{- end -}}
{{- end -}}

{{/* The given tolerations. Unless these decide it, the operator leaves a lost node after 15 s instead of five minutes. */}}
{{- define "metisfl.tolerations" -}}
{{- $tolerations := .Values.tolerations | default list -}}
{{- range $taint := list "node.kubernetes.io/unreachable" "node.kubernetes.io/not-ready" -}}
{{- $isGiven := false -}}
{{- range $.Values.tolerations -}}
{{- if and (has (.key | default "") (list "" $taint)) (has (.effect | default "") (list "" "NoExecute")) }}{{ $isGiven = true }}{{ end -}}
{{- end -}}
{{- if not $isGiven -}}
{{- $tolerations = append $tolerations (dict "key" $taint "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 15) -}}
{{- end -}}
{{- end -}}
{{- toYaml $tolerations -}}
{{- end -}}

{{/* What federations in a queue need outside of their namespace. */}}
{{- define "metisfl.queueRules" -}}
- apiGroups: [kueue.x-k8s.io]
  resources: [resourceflavors, workloadpriorityclasses]
  verbs: [get]
- apiGroups: [scheduling.k8s.io]
  resources: [priorityclasses]
  verbs: [get, list]
{{- end -}}

{{/* An alert's expression for the operator and the namespaces of this release, so that no other release repeats it. */}}
{{- define "metisfl.scoped" -}}
{{- $chart := index . 0 -}}
{{- $expression := index . 1 -}}
{{- $scope := printf "namespace=~\"%s\"" (join "|" $chart.Values.namespaces) -}}
{{- if contains "metisfl_operator_" $expression -}}
{{- $scope = printf "namespace=\"%s\",pod=~\"%s-[^-]+-[^-]+\"" $chart.Release.Namespace (include "metisfl.name" $chart) -}}
{{- end -}}
{{- regexReplaceAll `(metisfl_\w+)(?:\{([^}]*)\})?` $expression (printf "${1}{%s,${2}}" $scope) | replace ",}" "}" -}}
{{- end -}}

{{/* The alerts, each with a link to what to do about it. A checkout does not know its repository's address. */}}
{{- define "metisfl.alerts" -}}
{{- $page := .Values.rules.runbookUrl -}}
{{- if not $page -}}
{{- $page = "docs/reference/alerts.md" -}}
{{- with .Chart.Sources }}{{ $page = printf "%s/blob/v%s/docs/reference/alerts.md" (first .) $.Chart.AppVersion }}{{ end -}}
{{- end -}}
{{- $alerts := .Files.Get "files/alerts.yaml" | fromYaml -}}
{{- range $group := $alerts.groups -}}
{{- range $rule := $group.rules -}}
{{- $_ := set $rule.annotations "runbook_url" (printf "%s#%s" $page (lower $rule.alert)) -}}
{{- if $.Values.namespaces -}}
{{- $_ := set $rule "expr" (include "metisfl.scoped" (list $ $rule.expr)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $alerts -}}
{{- end -}}
