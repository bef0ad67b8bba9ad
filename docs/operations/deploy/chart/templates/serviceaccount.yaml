{{- if (.Values.serviceAccount).create -}}
apiVersion: v1
kind: ServiceAccount
{{ include "atomix.metadata" (dict "root" . "name" (include "atomix.serviceAccount" .) "annotations" .Values.serviceAccount.annotations) }}
{{- end }}
