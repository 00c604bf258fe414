{{/* User and group of pods; empty where the platform chooses them, as OpenShift does. */}}
{{- define "site.user" -}}
{{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") -}}
{{- with .Values.runAsUser }}{{ . | int64 }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "site.name" -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{- define "site.image" -}}
{{- if .Values.image.name -}}
{{- .Values.image.name -}}
{{- else if .Values.image.registry -}}
{{- printf "%s/metisfl-learner:%s" (trimSuffix "/" .Values.image.registry) .Chart.AppVersion -}}
{{- else -}}
localhost/metisfl-learner:dev
{{- end -}}
{{- end -}}

{{/* The metadata of the claim template, which cannot change once the StatefulSet exists. */}}
{{- define "site.claimMetadata" -}}
{{- $chosen := dict "labels" .Values.commonLabels "annotations" .Values.commonAnnotations -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "site.name" .) -}}
{{- $chosen = pick (first .spec.volumeClaimTemplates).metadata "labels" "annotations" -}}
{{- end -}}
name: metisfl-state
{{- range $key, $value := $chosen }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "site.selector" -}}
app.kubernetes.io/name: metisfl-site
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "site.ownLabels" -}}
{{ include "site.selector" . }}
app.kubernetes.io/part-of: metisfl
app.kubernetes.io/component: learner
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | quote }}
{{- end -}}

{{- define "site.labels" -}}
{{- include "site.moreLabels" (list (include "site.ownLabels" .) "commonLabels" .Values.commonLabels) -}}
{{- end -}}

{{- define "site.podLabels" -}}
{{- include "site.moreLabels" (list (include "site.labels" .) "podLabels" .Values.podLabels) -}}
{{- end -}}

{{/* The field `annotations` of an object, if it has any. Arguments: the chart's context, and optionally its own ones. */}}
{{- define "site.annotations" -}}
{{- with merge dict (rest . | first | default dict) ((first .).Values.commonAnnotations | default dict) }}
  annotations: {{- toYaml . | nindent 4 }}
{{- end -}}
{{- end -}}

{{/*
Labels, followed by the user's. Arguments: the labels as YAML, and the name and content of the value with the user's.
A key that is there twice could hide the pods from their selector.
*/}}
{{- define "site.moreLabels" -}}
{{- $own := index . 0 -}}
{{- $own -}}
{{- range $key, $value := index . 2 }}
{{- if hasKey (fromYaml $own) $key }}
{{- fail (printf "%s: %s is set by the chart; leave it out" (index $ 1) $key) }}
{{- end }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end -}}

{{/* The Secret with the bundle: the one that is named, or the one that is made. */}}
{{- define "site.bundle" -}}
{{- if and .Values.bundle.existingSecret .Values.bundle.content -}}
{{- fail "set one of bundle.content and bundle.existingSecret" -}}
{{- end -}}
{{- if .Values.bundle.existingSecret -}}
{{- .Values.bundle.existingSecret -}}
{{- else if .Values.bundle.content -}}
{{- printf "%s-bundle" (include "site.name" .) -}}
{{- else -}}
{{- fail "a site needs its bundle: --set-file bundle.content=bundle.yaml, or bundle.existingSecret" -}}
{{- end -}}
{{- end -}}

{{/* The arguments of the learners that are installed now, as JSON. Empty if there are none, and with `helm template`. */}}
{{- define "site.installedArguments" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "site.name" .) -}}
{{- (first .spec.template.spec.containers).args | toJson -}}
{{- end -}}
{{- end -}}

{{/* `helm upgrade` with any value forgets all others, so a new bundle alone would remove the policy. */}}
{{- define "site.keepPolicy" -}}
{{- if and (not .Values.policy) (not .Values.removePolicy) (contains "\"--policy=" (include "site.installedArguments" .)) -}}
{{- fail "this upgrade would remove the site's policy. To keep it, add --reuse-values, or pass all your values again. To remove it, set removePolicy=true" -}}
{{- end -}}
{{- end -}}

{{/* Kubernetes refuses to change claim templates, with a message that does not name the value. */}}
{{- define "site.keepPersistence" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "site.name" .) -}}
{{- $claim := (first .spec.volumeClaimTemplates).spec -}}
{{- $class := $claim.storageClassName | default "" -}}
{{- $size := $claim.resources.requests.storage -}}
{{- $given := $.Values.persistence -}}
{{- /* The API server writes 1024Mi as 1Gi, so only whole numbers of the same unit can be compared. */ -}}
{{- $comparable := eq (regexReplaceAll "^[0-9]+" $size "") (regexReplaceAll "^[0-9]+" $given.size "") -}}
{{- if or (ne $class ($given.storageClassName | default "")) (and $comparable (ne $size $given.size)) -}}
{{- fail (printf "an upgrade cannot change persistence: keep size=%s and storageClassName=%q. To enlarge a volume, edit its PersistentVolumeClaim" $size $class) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A standing site would ignore the values for `metisfl join`, and with them the protection that they ask for. */}}
{{- define "site.checkStanding" -}}
{{- $given := .Values -}}
{{- if ($given.site).name -}}
{{- range $name, $isSet := dict "bundle" (or $given.bundle.content $given.bundle.existingSecret) "policy" $given.policy "parameters" $given.parameters "entrypoint" $given.entrypoint "sourceConfigMap" $given.sourceConfigMap "modelKeySecret" $given.modelKeySecret "aggregator" $given.aggregator.enabled "allowPlainUpdates" $given.allowPlainUpdates "allowMetricDetails" $given.allowMetricDetails "fixedSeeds" $given.fixedSeeds "shareErrors" $given.shareErrors "shareMetrics" (not $given.shareMetrics) "shareSums" (not $given.shareSums) "replicas" (gt (int $given.replicas) 1) -}}
{{- if $isSet -}}
{{- fail (printf "%s cannot be combined with site.name; a site that takes offers has its settings in site.spec" $name) -}}
{{- end -}}
{{- end -}}
{{- if not (and $given.site.spec.inbox $given.site.spec.coordinator) -}}
{{- fail "site.spec needs inbox and coordinator" -}}
{{- end -}}
{{- else if ($given.site).spec -}}
{{- fail "site.spec needs site.name" -}}
{{- end -}}
{{- end -}}

{{/* The paths of the fields of `old` that `new` lacks, each after a space. Allowing fewer parameters loses nothing. */}}
{{- define "site.lostFields" -}}
{{- range $key, $value := .old -}}
{{- $path := printf "%s.%s" $.path $key -}}
{{- if not (hasKey $.new $key) -}}
{{- printf " %s" $path -}}
{{- else if and (kindIs "map" $value) (ne $key "parameters") -}}
{{- include "site.lostFields" (dict "old" $value "new" (get $.new $key | default dict) "path" $path) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Like site.keepPolicy, for a site that takes offers. The site itself records limits that get weaker values. */}}
{{- define "site.keepLimits" -}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-site" (include "site.name" .)) -}}
{{- if and $installed (not .Values.removePolicy) -}}
{{- $before := (get ($installed.data | default dict) "site.yaml" | fromYaml).spec | default dict -}}
{{- $spec := (.Values.site).spec | default dict -}}
{{- $lost := ternary " site.spec.launcher" "" (and (not (empty $before.launcher)) (empty $spec.launcher)) -}}
{{- if and (eq (toString $before.confinement) "Required") (empty $spec.confinement) -}}
{{- $lost = print $lost " site.spec.confinement" -}}
{{- end -}}
{{- range $name, $old := $before.datasets -}}
{{- $path := printf "site.spec.datasets.%s" $name -}}
{{- $new := get ($spec.datasets | default dict) $name | default dict -}}
{{- with $old.policy -}}
{{- $lost = print $lost (include "site.lostFields" (dict "old" (dict "policy" .) "new" $new "path" $path)) -}}
{{- end -}}
{{- if and $old.identity (not $new.identity) -}}
{{- $lost = printf "%s %s.identity" $lost $path -}}
{{- end -}}
{{- range $key, $default := dict "shareMetrics" true "shareSums" true "shareErrors" false -}}
{{- if and (not (dig $key $default $old)) (dig $key $default $new) -}}
{{- $lost = printf "%s %s.%s=false" $lost $path $key -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with $lost -}}
{{- fail (printf "this upgrade would weaken the site's policy, because it removes %s. To keep these values, add --reuse-values, or pass all your values again. To remove them, set removePolicy=true" (trim . | replace " " ", ")) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The container's resources. Without its claims, a GPU would be reserved for the pod, and hidden from the learner. */}}
{{- define "site.resources" -}}
{{- $resources := .Values.resources | default dict | deepCopy -}}
{{- if and .Values.resourceClaims (not (hasKey $resources "claims")) -}}
{{- $claims := list -}}
{{- range .Values.resourceClaims -}}
{{- $claims = append $claims (dict "name" .name) -}}
{{- end -}}
{{- $_ := set $resources "claims" $claims -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}
