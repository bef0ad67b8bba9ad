{{/*
The placement in effect: separate, shared or balanced. Unless the values choose one, an installation keeps what
it has, because a stricter rule could leave a pod unable to return to the node that holds its volume. The Service
records the choice in an annotation. Chart 0.1.5 didn't write that annotation, and always used `balanced`.
*/}}
{{- define "atomix.placement" -}}
{{- $service := include "atomix.liveService" . | fromJson -}}
{{- if .Values.placement -}}
{{- .Values.placement -}}
{{- else if $service -}}
{{- dig "metadata" "annotations" "atomix/placement" "balanced" $service -}}
{{- else -}}
{{- /* An empty `spreadOver` turns spreading off. */ -}}
{{- empty .Values.spreadOver | ternary "shared" "separate" -}}
{{- end -}}
{{- end -}}

{{/* The fields of a server's pod that decide which node it runs on. */}}
{{- define "atomix.scheduling" -}}
{{- $placement := include "atomix.placement" . -}}
{{- $servers := dict "matchLabels" (include "atomix.selector" . | fromYaml) -}}

{{- $affinity := .Values.affinity | default dict | deepCopy -}}
{{- if eq $placement "separate" -}}
{{- $anti := $affinity.podAntiAffinity | default dict -}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $onePerNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $servers -}}
{{- $_ := set $anti $required (append (get $anti $required | default list) $onePerNode) -}}
{{- $_ := set $affinity "podAntiAffinity" $anti -}}
{{- end -}}

{{- $constraints := list -}}
{{- $customKeys := list -}}
{{- range .Values.topologySpreadConstraints -}}
{{- $constraints = append $constraints (set (deepCopy .) "labelSelector" (.labelSelector | default $servers)) -}}
{{- $customKeys = append $customKeys .topologyKey -}}
{{- end -}}
{{- /* The default labels are only a preference, because many clusters have no zones. Chosen ones are required. */ -}}
{{- $isDefault := deepEqual .Values.spreadOver (list "topology.kubernetes.io/zone" "kubernetes.io/hostname") -}}
{{- $isPreference := and $isDefault (ne $placement "balanced") -}}
{{- range .Values.spreadOver -}}
{{- $constraint := dict "maxSkew" 1 "topologyKey" . "labelSelector" $servers -}}
{{- $_ := set $constraint "whenUnsatisfiable" ($isPreference | ternary "ScheduleAnyway" "DoNotSchedule") -}}
{{- if ne $placement "balanced" -}}
{{- /* Otherwise a zone would count as available even if the pod can't use any of its nodes. */ -}}
{{- $_ := set $constraint "nodeTaintsPolicy" "Honor" -}}
{{- end -}}
{{- if not (has . $customKeys) -}}
{{- $constraints = append $constraints $constraint -}}
{{- end -}}
{{- end -}}

{{- with $affinity }}
affinity: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $constraints }}
topologySpreadConstraints: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}
