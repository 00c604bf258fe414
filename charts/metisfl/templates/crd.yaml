{{- if .Values.crds.enabled }}
{{- /* Servers before 1.30 refuse these rules in CEL. The operator judges them as well. */}}
{{- $file := ternary "files/federations.yaml" "files/federations-without-rules.yaml" (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- $plain := "metadata:\n  name: federations.metisfl.dev\n" }}
{{- $kept := printf "%s  annotations:\n    helm.sh/resource-policy: keep\n" $plain }}
{{- $crd := .Files.Get $file }}
{{- if .Values.crds.keep }}
{{- $crd = replace $plain $kept $crd }}
{{- end }}
{{ $crd }}
{{- end }}
