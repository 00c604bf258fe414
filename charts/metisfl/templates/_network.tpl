{{/*
The operator's egress rules as JSON, or nothing if it gets no policy for egress. NetworkPolicies add up, so each rule
widens the limits that an administrator has set. The chart therefore writes none unless its values ask for them.
*/}}
{{- define "metisfl.operatorEgress" -}}
{{- $asked := .Values.networkPolicies.operatorEgress -}}
{{- if kindIs "slice" $asked -}}
  {{- $labels := dict "app.kubernetes.io/managed-by" "metisfl-operator" "app.kubernetes.io/component" "controller" -}}
  {{- $controllers := dict "namespaceSelector" dict "podSelector" (dict "matchLabels" $labels) -}}
  {{- prepend $asked (dict "to" (list $controllers) "ports" (list (dict "port" 8080 "protocol" "TCP"))) | toJson -}}
{{- end -}}
{{- end -}}
