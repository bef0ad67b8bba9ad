{{/* The settings that follow from the values. Kubernetes expands $(POD) and $(NS). */}}
{{- define "atomix.derivedSettings" -}}
{{- $name := include "atomix.name" . }}
{{- $host := .Values.ipv6 | ternary "[::]" "0.0.0.0" }}
listen: "{{ $host }}:8701"
admin: "{{ $host }}:9701"
advertise: $(POD).{{ $name }}.$(NS).svc:8701
cluster-name: {{ $name }}.$(NS)
voters: {{ .Values.voters }}
# The seeds don't depend on `replicas`, so scaling restarts no pod.
seeds:
  {{- range until (int .Values.voters) }}
  - {{ $name }}-{{ . }}.{{ $name }}.$(NS).svc:8701
  {{- end }}
data-dir: /var/lib/atomix/data
max-state-memory: {{ include "atomix.quota" . }}
{{- if (.Values.token).secret }}
token-file: /etc/atomix/token/token
{{- end }}
{{- $selfIssued := include "atomix.selfIssued" . }}
{{- if .Values.tls.enabled }}
require-auth: true
tls-ca: /etc/atomix/tls/{{ .Values.tls.ca }}
{{- if $selfIssued }}
tls-ca-key: /etc/atomix/tls/{{ .Values.tls.caKey }}
{{- else }}
tls-cert: /etc/atomix/tls/{{ .Values.tls.cert }}
tls-key: /etc/atomix/tls/{{ .Values.tls.key }}
{{- end }}
{{- else }}
{{- $requiresAuth := get (.Values.settings | default dict) "require-auth" }}
{{- range .Values.extraEnv }}{{ if eq .name "ATOMIX_REQUIRE_AUTH" }}{{ $requiresAuth = ne (toString .value) "false" }}{{ end }}{{ end }}
{{- if not $requiresAuth }}
insecure: true
{{- end }}
{{- end }}
{{- if .Values.http.enabled }}
http: "{{ $host }}:8700"
{{- end }}
{{- /* A self-issued certificate must list the names of the services. Plain HTTP accepts only listed names. */}}
{{- $services := list }}
{{- if $selfIssued }}{{ $services = list $name (print $name "-http") }}{{ end }}
{{- if and .Values.http.enabled (not .Values.tls.enabled) }}{{ $services = list (print $name "-http") }}{{ end }}
{{- if $services }}
http-host:
  {{- range $service := $services }}
  {{- /* A DNS name can't end in a number. */}}
  {{- $short := regexMatch "^[0-9]+$" $.Release.Namespace | ternary "" ".$(NS)" }}
  {{- range list "" $short ".$(NS).svc" (print ".$(NS).svc." ($.Values.clusterDomain | default "cluster.local" | trimSuffix ".")) | uniq }}
  - {{ print $service . | quote }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* The environment of a server. */}}
{{- define "atomix.serverEnv" -}}
{{- $settings := include "atomix.derivedSettings" . | fromYaml -}}
{{- range $setting, $value := .Values.settings -}}
{{- /* The server accepts only whole numbers in sizes, so convert 1.5Gi to bytes. */ -}}
{{- $isSize := regexMatch "-(bytes|memory|quota)" $setting -}}
{{- if and $isSize (regexMatch "^[0-9]*\\.[0-9]+([KMGT]iB?|[kMGT]B)$" (toString $value)) -}}
{{- $value = include "atomix.number" (trimSuffix "B" $value) | float64 | int64 -}}
{{- end -}}
{{- /* Without the names of the services in their certificates, clients couldn't reach the servers. */ -}}
{{- if and (eq $setting "http-host") (include "atomix.selfIssued" $) -}}
{{- $value = append (get $settings $setting) (include "atomix.text" $value) -}}
{{- end -}}
{{- $_ := set $settings $setting $value -}}
{{- end -}}
{{- $variables := dict -}}
{{- range $setting, $value := $settings -}}
{{- $_ := set $variables (print "ATOMIX_" ($setting | upper | replace "-" "_")) $value -}}
{{- end -}}
{{- range .Values.extraEnv -}}
{{- if and (eq .name "ATOMIX_HTTP_HOST") (include "atomix.selfIssued" $) -}}
{{- fail "With `tls.caKey`, set `settings.http-host` instead of ATOMIX_HTTP_HOST in `extraEnv`, so that the certificates also list the names of the services." -}}
{{- end -}}
{{- end -}}
- { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
{{ include "atomix.env" (list $variables .Values.extraEnv) }}
{{- $hasZone := hasKey $settings "zone" }}
{{- range .Values.extraEnv }}{{ $hasZone = or $hasZone (eq .name "ATOMIX_ZONE") }}{{ end }}
{{- if not $hasZone }}
# Where Kubernetes does not copy this label from the node to the pod, the server has no zone.
- name: ATOMIX_ZONE
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
{{- end }}
{{- end -}}

{{/*
Environment variables. Takes a map of the chart's variables, and the user's `extraEnv`. The user's variables
replace those of the same name, and come first so that a setting can refer to them as $(NAME).
*/}}
{{- define "atomix.env" -}}
{{- $variables := first . -}}
- { name: NS, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
{{- range last . }}
{{- if has .name (list "POD" "NS") }}
{{- fail (printf "`extraEnv` can't set %s, because the chart builds addresses from that variable. Choose another name." .name) }}
{{- end }}
{{- $_ := unset $variables .name }}
{{- $variable := deepCopy . }}
{{- if hasKey . "value" }}{{ $_ := set $variable "value" (include "atomix.text" .value) }}{{ end }}
- {{ toJson $variable }}
{{- end }}
{{- range $name, $value := $variables }}
- { name: {{ $name }}, value: {{ include "atomix.text" $value | quote }} }
{{- end }}
{{- end -}}

{{/* A value or a list as text. Helm reads numbers as floats, and would print 8388608 as 8.388608e+06. */}}
{{- define "atomix.text" -}}
{{- kindIs "float64" . | ternary (toJson .) (join "," .) -}}
{{- end -}}
