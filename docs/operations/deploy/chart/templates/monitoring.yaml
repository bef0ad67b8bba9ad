{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.enabled }}
{{- $job := printf "atomix/%s/%s" .Release.Namespace .Release.Name }}
{{- /* A parent chart can include this one several times, and must then override the names. */}}
{{- if and (contains "/charts/" .Template.BasePath) (or .Values.nameOverride .Values.fullnameOverride) }}
{{- $job = printf "%s/%s" $job (include "atomix.name" .) }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "atomix.metadata" (dict "root" . "labels" $monitoring.labels) }}
spec:
  selector:
    matchLabels: {{ include "atomix.selector" . }}
  podMetricsEndpoints:
    - port: admin
      interval: 15s
      relabelings:
        # The alerts expect one job for each cluster, with a name that begins with "atomix".
        - { action: replace, targetLabel: job, replacement: {{ $job }} }
        # A pod keeps its name over a restart, but not its address.
        - { action: replace, targetLabel: instance, sourceLabels: [namespace, pod], separator: / }
{{- end }}
{{- with $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "atomix.metadata" (dict "root" $ "labels" $monitoring.labels) }}
spec:
  groups: {{- (fromYaml .).groups | required "`monitoring.alerts` has no rules: use --set-file" | toYaml | nindent 4 }}
{{- end }}
{{- with $monitoring.dashboard }}
{{- $_ := (fromJson .).panels | required "`monitoring.dashboard` has no panels: use --set-file" }}
---
apiVersion: v1
kind: ConfigMap
{{ include "atomix.metadata" (dict "root" $ "suffix" "-dashboard" "labels" (dict "grafana_dashboard" "1")) }}
data:
  atomix.json: {{ quote . }}
{{- end }}
