{{- if .Values.http.enabled -}}
# Unlike the servers' own service, this one leads only to ready pods.
apiVersion: v1
kind: Service
{{ include "atomix.metadata" (dict "root" . "suffix" "-http" "annotations" .Values.http.annotations) }}
spec:
  selector: {{ include "atomix.selector" . }}
  ports:
    - { name: {{ .Values.tls.enabled | ternary "https" "http" }}, port: {{ .Values.http.port }}, targetPort: http }
{{- end }}
