{{/* The image of a role. Arguments: the chart's context, and operator, controller or learner. */}}
{{- define "metisfl.image" -}}
{{- $chart := index . 0 -}}
{{- $role := index . 1 -}}
{{- $images := $chart.Values.images -}}
{{- $given := get $images $role -}}
{{- if $given -}}
{{- $given -}}
{{- else if $images.registry -}}
{{- printf "%s/metisfl-%s:%s" (trimSuffix "/" $images.registry) $role ($images.tag | default $chart.Chart.AppVersion) -}}
{{- else -}}
{{- printf "localhost/metisfl-%s:%s" $role ($images.tag | default "dev") -}}
{{- end -}}
{{- end -}}

{{/* Refuses an upgrade to another release that keeps the operator's image. Helm would report the new version for the old code. */}}
{{- define "metisfl.checkImage" -}}
{{- if .Release.IsUpgrade -}}
{{- with lookup "apps/v1" "Deployment" .Release.Namespace (include "metisfl.name" .) -}}
{{- $before := get .metadata.labels "app.kubernetes.io/version" -}}
{{- $image := include "metisfl.image" (list $ "operator") -}}
{{- $tag := splitList ":" $image | last -}}
{{- $isKept := eq $image (first .spec.template.spec.containers).image -}}
{{- $mayBeRebuilt := and (ne $tag $before) (or (hasPrefix "localhost/" $image) (ne $.Values.images.pullPolicy "IfNotPresent")) -}}
{{- if and $isKept (not (has $.Chart.AppVersion (list $before $tag))) (not $mayBeRebuilt) -}}
{{- fail (printf "this upgrade from %s to %s would keep the image %s. To let the images follow the chart, add --set images.registry=%s,images.tag=,images.operator=,images.controller=,images.learner= (docs/operations/upgrading.md)" $before $.Chart.AppVersion $image (dir $image)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Whether the operator copies its pull secrets for the pods of federations. */}}
{{- define "metisfl.sharesPullSecrets" -}}
{{- if and .Values.images.pullSecrets .Values.images.sharePullSecrets }}true{{ end -}}
{{- end -}}
