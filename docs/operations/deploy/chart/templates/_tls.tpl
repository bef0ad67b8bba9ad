{{/* The name of the secret with the servers' TLS files. */}}
{{- define "atomix.tlsSecret" -}}
{{- .Values.tls.secret | default (print (include "atomix.name" .) "-tls") -}}
{{- end -}}

{{/*
Prints something if the servers issue their own certificates. Unless the values choose, an installation that has
a certificate for each pod keeps using it, because its secret doesn't contain the CA's key. `caKey` is unset if
`helm upgrade --reuse-values` supplies the values of a chart before 0.2.0.
*/}}
{{- define "atomix.selfIssued" -}}
{{- $tls := .Values.tls -}}
{{- $setsCert := or (ne $tls.cert "$(POD).pem") (hasKey (.Values.settings | default dict) "tls-cert") -}}
{{- range .Values.extraEnv }}{{ $setsCert = or $setsCert (eq .name "ATOMIX_TLS_CERT") }}{{ end -}}
{{- if not $tls.enabled -}}
{{- else if kindIs "bool" $tls.selfIssued -}}
{{- if $tls.selfIssued }}yes{{ end -}}
{{- else if and $tls.caKey (not $setsCert) -}}
{{- $secret := include "atomix.live" (list . "v1" "Secret" (include "atomix.tlsSecret" .)) | fromJson -}}
{{- if not (hasKey ($secret.data | default dict) (print (include "atomix.name" .) "-0.pem")) }}yes{{ end -}}
{{- end -}}
{{- end -}}
