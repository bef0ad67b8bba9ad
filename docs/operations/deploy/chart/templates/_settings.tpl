{{/* The settings that follow from the values. Kubernetes expands $(POD) and $(NS). */}}
{{- define "atomix.derivedSettings" -}}
{{- $name := include "atomix.name" . }}
{{- $host := .Values.ipv6 | ternary "[::]" "0.0.0.0" }}
{{- $mebibytes := mul (regexFind "[0-9]+" .Values.memory) (hasSuffix "Gi" .Values.memory | ternary 1024 1) }}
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
max-state-memory: {{ div $mebibytes 3 }}Mi
{{- if .Values.tls.enabled }}
require-auth: true
tls-ca: /etc/atomix/tls/{{ .Values.tls.ca }}
tls-cert: /etc/atomix/tls/{{ .Values.tls.cert }}
tls-key: /etc/atomix/tls/{{ .Values.tls.key }}
{{- end }}
{{- if .Values.http.enabled }}
http: "{{ $host }}:8700"
{{- if not .Values.tls.enabled }}
http-host:
  {{- range list "" ".$(NS)" ".$(NS).svc" ".$(NS).svc.cluster.local" }}
  - {{ $name }}-http{{ . }}
  {{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The variables of a server. */}}
{{- define "atomix.env" -}}
{{- $settings := include "atomix.derivedSettings" . | fromYaml -}}
{{- range $setting, $value := .Values.settings -}}
{{- $_ := set $settings $setting $value -}}
{{- end -}}
- { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
- { name: NS, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
{{- range $setting, $value := $settings }}
- { name: ATOMIX_{{ $setting | upper | replace "-" "_" }}, value: {{ include "atomix.text" $value | quote }} }
{{- end }}
{{- if not (hasKey $settings "zone") }}
# Where Kubernetes does not copy this label from the node to the pod, the server has no zone.
- name: ATOMIX_ZONE
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
{{- end }}
{{- end -}}

{{/* A value or a list as text. Helm reads numbers as floats, and would print 8388608 as 8.388608e+06. */}}
{{- define "atomix.text" -}}
{{- kindIs "float64" . | ternary (toJson .) (join "," .) -}}
{{- end -}}
