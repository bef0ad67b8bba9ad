{{/* The name of the StatefulSet, and the prefix of all other names. */}}
{{- define "atomix.name" -}}
{{- $name := contains "atomix" .Release.Name | ternary .Release.Name (print .Release.Name "-atomix") -}}
{{- /* The name of a CronJob has at most 52 characters. A truncated name would not match the certificates. */ -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) -}}
{{- fail (printf "choose another release name: %s must begin with a letter, and have no dots and at most 45 characters" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The label of the servers' pods. Never change it: the selector of a StatefulSet is immutable. */}}
{{- define "atomix.selector" -}}
{ app.kubernetes.io/name: {{ include "atomix.name" . }} }
{{- end -}}

{{/* The metadata of an object. Takes the root context, and the suffix of the name. */}}
{{- define "atomix.metadata" -}}
{{- $root := first . -}}
metadata:
  name: {{ include "atomix.name" $root }}{{ last . }}
  namespace: {{ quote $root.Release.Namespace }}
  labels:
    app.kubernetes.io/instance: {{ quote $root.Release.Name }}
{{- end -}}
