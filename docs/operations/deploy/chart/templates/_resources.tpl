{{/* Converts a Kubernetes quantity, such as 1.5Gi or 250m, to a plain number. */}}
{{- define "atomix.number" -}}
{{- $text := include "atomix.text" . -}}
{{- $digits := regexFind "^([0-9]+\\.?[0-9]*|\\.[0-9]+)([eE][-+]?[0-9]+)?" $text -}}
{{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 -}}
{{- $factor := get $factors (trimPrefix $digits $text) -}}
{{- if not (and $digits $factor) -}}
{{- fail (printf "%q is not a valid amount of memory or CPU. Write memory like 512Mi, 1.5Gi or 2G, and CPU like 500m or 2." $text) -}}
{{- end -}}
{{- mulf $digits $factor | toJson -}}
{{- end -}}

{{/*
The resources of a container. Takes the default `cpu` and `memory`, and the user's `resources`, which take
precedence. A default gives way where it would put a request above its limit.
*/}}
{{- define "atomix.resources" -}}
{{- $resources := .resources | default dict | deepCopy -}}
{{- $requests := $resources.requests | default dict -}}
{{- $limits := $resources.limits | default dict -}}
{{- $memory := .memory -}}
{{- if and $requests.memory (include "atomix.isLess" (list $memory $requests.memory)) -}}
{{- $memory = $requests.memory -}}
{{- end -}}
{{- $cpu := .cpu -}}
{{- if and $limits.cpu (include "atomix.isLess" (list $limits.cpu $cpu)) -}}
{{- $cpu = $limits.cpu -}}
{{- end -}}
{{- $_ := set $limits "memory" ($limits.memory | default $memory) -}}
{{- $_ := set $requests "memory" ($requests.memory | default $limits.memory) -}}
{{- $_ := set $requests "cpu" (kindIs "invalid" $requests.cpu | ternary $cpu $requests.cpu) -}}
{{- $_ := set $resources "requests" $requests -}}
{{- set $resources "limits" $limits | toYaml -}}
{{- end -}}

{{/* Prints something if the first of two quantities is the smaller one. */}}
{{- define "atomix.isLess" -}}
{{- if lt (include "atomix.number" (first .) | float64) (include "atomix.number" (last .) | float64) }}less{{ end -}}
{{- end -}}

{{- define "atomix.serverResources" -}}
{{- include "atomix.resources" (dict "cpu" .Values.cpu "memory" .Values.memory "resources" .Values.resources) -}}
{{- end -}}

{{/* A server's memory limit, as a quantity. */}}
{{- define "atomix.memory" -}}
{{- include "atomix.text" (include "atomix.serverResources" . | fromYaml).limits.memory -}}
{{- end -}}

{{/* The default of `max-state-memory`. A server needs three times as much memory as its data. */}}
{{- define "atomix.quota" -}}
{{- $memory := include "atomix.memory" . -}}
{{- $mebibytes := div (include "atomix.number" $memory | float64 | int64) 0x100000 -}}
{{- if not $mebibytes -}}
{{- fail (printf "A memory limit of %s is too small to run a server. Check its unit: Mi means mebibytes, Gi means gibibytes, and m means thousandths of a byte." $memory) -}}
{{- end -}}
{{- div $mebibytes 3 }}Mi
{{- end -}}
