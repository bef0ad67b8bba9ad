{{/* The name of the secret with the servers' TLS files. */}}
{{- define "atomix.tlsSecret" -}}
{{- .Values.tls.secret | default (print (include "atomix.name" .) "-tls") -}}
{{- end -}}

{{/* Prints something if the servers issue their own certificates. */}}
{{- define "atomix.selfIssued" -}}
{{- if and .Values.tls.enabled .Values.tls.caKey }}yes{{ end -}}
{{- end -}}
