{{/*
The name of the StatefulSet, and the prefix of all other names. It doesn't use .Chart.Name, which an alias
changes, because renaming an installed cluster would leave its volumes behind.
*/}}
{{- define "atomix.name" -}}
{{- $suffix := .Values.nameOverride | default "atomix" -}}
{{- $name := contains $suffix .Release.Name | ternary .Release.Name (print .Release.Name "-" $suffix) -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- /* The name of a CronJob has at most 52 characters. A truncated name would not match the certificates. */ -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,43}[a-z0-9])?$" $name) -}}
{{- fail (printf "%q can't be used as a name. It must start with a letter, end with a letter or digit, and have at most 45 lowercase letters, digits and hyphens. Choose another release name, or set `fullnameOverride`." $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The label of the servers' pods. Never change it: the selector of a StatefulSet is immutable. */}}
{{- define "atomix.selector" -}}
{ app.kubernetes.io/name: {{ include "atomix.name" . | quote }} }
{{- end -}}

{{/* The name of the pods' service account, or nothing for the namespace's default account. */}}
{{- define "atomix.serviceAccount" -}}
{{- with .Values.serviceAccount -}}
{{- .name | default (.create | default false | ternary (include "atomix.name" $) "") -}}
{{- end -}}
{{- end -}}

{{/* The metadata of an object. Takes `root`, and optionally a `suffix` or `name`, `labels` and `annotations`. */}}
{{- define "atomix.metadata" -}}
{{- $root := .root -}}
{{- $instance := dict "app.kubernetes.io/instance" $root.Release.Name -}}
metadata:
  name: {{ .name | default (print (include "atomix.name" $root) (.suffix | default "")) | toYaml }}
  namespace: {{ quote $root.Release.Namespace }}
  labels: {{- include "atomix.mergeStrings" (list $root.Values.commonLabels $instance .labels) | nindent 4 }}
  {{- with include "atomix.mergeStrings" (list $root.Values.commonAnnotations .annotations) }}
  annotations: {{- nindent 4 . }}
  {{- end }}
{{- end -}}

{{/* The labels and annotations of a pod. Takes the root context, and the suffix of the pod's name label. */}}
{{- define "atomix.podMetadata" -}}
{{- $root := first . -}}
{{- $key := "app.kubernetes.io/name" -}}
{{- range $value := list "commonLabels" "podLabels" -}}
{{- if get (get $root.Values $value | default dict) $key -}}
{{- fail (printf "`%s` can't set %s, because the chart finds its pods by that label. Remove it from `%s`." $value $key $value) -}}
{{- end -}}
{{- end -}}
{{- $own := dict $key (print (include "atomix.name" $root) (last .)) -}}
labels: {{- include "atomix.mergeStrings" (list $root.Values.commonLabels $root.Values.podLabels $own) | nindent 2 }}
{{- with include "atomix.mergeStrings" (list $root.Values.commonAnnotations $root.Values.podAnnotations) }}
annotations: {{- nindent 2 . }}
{{- end }}
{{- end -}}

{{/*
Merges a list of label or annotation maps, where later maps take precedence. Kubernetes accepts only strings
there, whereas `--set` turns 1 and true into a number and a Boolean.
*/}}
{{- define "atomix.mergeStrings" -}}
{{- $merged := dict -}}
{{- range . -}}
{{- range $key, $value := . | default dict -}}
{{- if not (kindIs "invalid" $value) -}}
{{- $_ := set $merged $key (include "atomix.text" $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with $merged }}{{ toYaml . }}{{ end -}}
{{- end -}}
