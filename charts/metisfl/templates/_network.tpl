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
{{- else if $installed -}}
  {{- $others := include "metisfl.otherEgressPolicies" . | fromJsonArray -}}
  {{- $hasOwnKinds := or (.Capabilities.APIVersions.Has "crd.projectcalico.org/v1") (.Capabilities.APIVersions.Has "cilium.io/v2") -}}
  {{- if include "metisfl.allowsApiServer" $others -}}
    {{- without $installed dict | toJson -}}
  {{- else if or $others $hasOwnKinds -}}
    {{- toJson $installed -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The specs of the other policies that limit the operator's egress, as JSON. Any matchExpressions count as met. */}}
{{- define "metisfl.otherEgressPolicies" -}}
{{- $name := include "metisfl.name" . -}}
{{- $labels := dig "spec" "template" "metadata" "labels" dict (lookup "apps/v1" "Deployment" .Release.Namespace $name) -}}
{{- $specs := list -}}
{{- range (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace "").items -}}
  {{- $applies := and (ne .metadata.name $name) (has "Egress" .spec.policyTypes) -}}
  {{- range $key, $value := dig "podSelector" "matchLabels" dict .spec -}}
    {{- $applies = and $applies (eq (get $labels $key) $value) -}}
  {{- end -}}
  {{- if $applies }}{{ $specs = append $specs .spec }}{{ end -}}
{{- end -}}
{{- toJson $specs -}}
{{- end -}}

{{/*
Whether one of these specs has a rule for the API server: one that allows its usual ports to any address, or to a block
without exceptions. A rule for the internet typically excepts the cluster's own addresses.
*/}}
{{- define "metisfl.allowsApiServer" -}}
{{- range . }}{{ if not (dig "podSelector" "matchExpressions" list .) }}{{ range .egress -}}
  {{- $hasAddress := not .to -}}
  {{- range .to }}{{ $hasAddress = or $hasAddress (and .ipBlock (not .ipBlock.except)) }}{{ end -}}
  {{- $hasPort := not .ports -}}
  {{- range .ports }}{{ $hasPort = or $hasPort (has (int .port) (list 443 6443 8443)) }}{{ end -}}
  {{- if and $hasAddress $hasPort }}true{{ end -}}
{{- end }}{{ end }}{{ end -}}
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
