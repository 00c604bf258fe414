{{/*
NetworkPolicies add up, so each egress rule widens the limits that an administrator has set. The chart therefore writes
none unless its values ask for them. But release 0.8.0 wrote some by default, and an upgrade keeps those that an
installation may depend on.
*/}}

{{/* The spec of the operator's installed egress policy, as JSON. In releases up to 0.8.0, it also covers ingress. */}}
{{- define "metisfl.installedEgress" -}}
{{- $spec := (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace (include "metisfl.name" .)).spec | default dict -}}
{{- ternary $spec dict (has "Egress" ($spec.policyTypes | default list)) | toJson -}}
{{- end -}}

{{/* The operator's egress rules as JSON, or nothing if it gets no policy for egress. */}}
{{- define "metisfl.operatorEgress" -}}
{{- $asked := .Values.networkPolicies.operatorEgress -}}
{{- $installed := (include "metisfl.installedEgress" . | fromJson).egress -}}
{{- if kindIs "slice" $asked -}}
  {{- $labels := dict "app.kubernetes.io/managed-by" "metisfl-operator" "app.kubernetes.io/component" "controller" -}}
  {{- $controllers := dict "namespaceSelector" dict "podSelector" (dict "matchLabels" $labels) -}}
  {{- prepend $asked (dict "to" (list $controllers) "ports" (list (dict "port" 8080 "protocol" "TCP"))) | toJson -}}
{{- else if and $installed (include "metisfl.mayLimitOperator" .) -}}
  {{- toJson $installed -}}
{{- end -}}
{{- end -}}

{{/*
Whether another policy may limit the operator's egress. Any matchExpressions count as met, and Calico and Cilium have
policies of their own kinds. What a policy allows is not judged, because it may or may not cover DNS and the API server.
*/}}
{{- define "metisfl.mayLimitOperator" -}}
{{- if or (.Capabilities.APIVersions.Has "crd.projectcalico.org/v1") (.Capabilities.APIVersions.Has "cilium.io/v2") }}true{{ end -}}
{{- $name := include "metisfl.name" . -}}
{{- $labels := dig "spec" "template" "metadata" "labels" dict (lookup "apps/v1" "Deployment" .Release.Namespace $name) -}}
{{- range (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace "").items -}}
  {{- $applies := and (ne .metadata.name $name) (has "Egress" .spec.policyTypes) -}}
  {{- range $key, $value := dig "podSelector" "matchLabels" dict .spec -}}
    {{- $applies = and $applies (eq (get $labels $key) $value) -}}
  {{- end -}}
  {{- if $applies }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* `true`, `false` or nothing: networkPolicies.allowIsolatedLearners, or else what the installation has done so far. */}}
{{- define "metisfl.allowIsolatedLearners" -}}
{{- $asked := .Values.networkPolicies.allowIsolatedLearners -}}
{{- if kindIs "bool" $asked -}}
  {{- $asked -}}
{{- else if has "Ingress" ((include "metisfl.installedEgress" . | fromJson).policyTypes | default list) -}}
  {{- /* Only release 0.8.0 has one policy for both directions. */}}true
{{- else -}}
  {{- $installed := lookup "apps/v1" "Deployment" .Release.Namespace (include "metisfl.name" .) -}}
  {{- range dig "spec" "template" "spec" "containers" list $installed }}{{ range .env -}}
    {{- if and (eq .name "METISFL_NETWORK_POLICIES") (fromJson .value).allowIsolatedLearners }}true{{ end -}}
  {{- end }}{{ end -}}
{{- end -}}
{{- end -}}
