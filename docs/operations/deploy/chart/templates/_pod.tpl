{{/* The fields that all pods share. */}}
{{- define "atomix.pod" -}}
{{- with include "atomix.serviceAccount" . -}}
serviceAccountName: {{ quote . }}
# Kubernetes copies the name to this deprecated field and back. Unless the chart sets both fields, a rollback or
# an upgrade can't remove the account, and new pods would refer to an account that no longer exists.
serviceAccount: {{ quote . }}
{{ end -}}
automountServiceAccountToken: {{ (.Values.serviceAccount).automount | default false }}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- with .Values.user }}
  runAsUser: {{ int64 . }}
  fsGroup: {{ int64 . }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The fields of the pods that use the backups' volume. */}}
{{- define "atomix.backupPod" -}}
{{ include "atomix.pod" . }}
{{- with .Values.backup.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- /* Like `nodeSelector`, node affinity applies to all pods. Affinity to other pods applies only to servers. */}}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
{{- end -}}

{{- define "atomix.image" -}}
{{- $image := .Values.image -}}
{{- if $image.digest -}}
{{ $image.repository }}@{{ $image.digest }}
{{- else -}}
{{ $image.repository }}:{{ include "atomix.text" ($image.tag | default .Chart.AppVersion) }}
{{- end -}}
{{- end -}}

{{/* The fields that all containers share. */}}
{{- define "atomix.container" -}}
image: {{ include "atomix.image" . }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end -}}

{{/* The volume that holds an access token. Takes a `token` of the values. */}}
{{- define "atomix.tokenVolume" -}}
- name: atomix-token
  secret:
    secretName: {{ quote .secret }}
    items: [{ key: {{ .key | default "token" | quote }}, path: token }]
    defaultMode: 0440
{{- end -}}

{{/* The specification of a claim. Takes a `storage` of the values. */}}
{{- define "atomix.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .size }} }
{{- end -}}
