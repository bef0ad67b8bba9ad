{{/*
Reads an object from the release's namespace as JSON. Takes the root context, and the object's API version,
kind and name. The result is {} if the object doesn't exist, and always under `helm template`.
*/}}
{{- define "atomix.live" -}}
{{- lookup (index . 1) (index . 2) (first .).Release.Namespace (last .) | toJson -}}
{{- end -}}

{{- define "atomix.liveStatefulSet" -}}
{{- include "atomix.live" (list . "apps/v1" "StatefulSet" (include "atomix.name" .)) -}}
{{- end -}}

{{/* Unlike the StatefulSet, which operators delete to enlarge volumes, the Service exists as long as the release. */}}
{{- define "atomix.liveService" -}}
{{- include "atomix.live" (list . "v1" "Service" (include "atomix.name" .)) -}}
{{- end -}}
