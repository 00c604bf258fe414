{{- if .Values.crds.enabled }}
{{- /* Servers before 1.30 refuse these rules in CEL. The operator judges them as well. */}}
{{- $file := ternary "files/federations.yaml" "files/federations-without-rules.yaml" (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- $plain := "metadata:\n  name: federations.metisfl.dev\n" }}
{{- $kept := ternary dict (dict "helm.sh/resource-policy" "keep") (not .Values.crds.keep) }}
{{- $metadata := print (trimSuffix "\n" $plain) (include "metisfl.annotations" (list $ $kept)) "\n" }}
{{- with .Values.commonLabels }}
{{- $metadata = printf "%s  labels: %s\n" $metadata (toJson .) }}
{{- end }}
{{ .Files.Get $file | replace $plain $metadata }}
{{- end }}
