{{- if .Values.backup.enabled }}
{{- $name := include "atomix.name" . }}
{{- $backup := .Values.backup }}
{{- $tls := $backup.tls }}
{{- $memory := include "atomix.memory" . }}
{{- $variables := dict "ATOMIX_CLUSTER" (print $name ".$(NS).svc:8701") }}
{{- if .Values.tls.enabled }}
{{- range list "ca" "cert" "key" }}
{{- $_ := set $variables (print "ATOMIX_TLS_" (upper .)) (print "/etc/atomix/backup/" (get $tls .)) }}
{{- end }}
{{- end }}
{{- if ($backup.token).secret }}
{{- $_ := set $variables "ATOMIX_TOKEN_FILE" "/etc/atomix/token/token" }}
{{- end -}}
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "atomix.metadata" (dict "root" . "suffix" "-backups" "annotations" (dict "helm.sh/resource-policy" "keep")) }}
spec:
  {{- include "atomix.claim" $backup.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "atomix.metadata" (dict "root" . "suffix" "-backup") }}
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: Etc/UTC
  suspend: {{ .Values.maintenance }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 4
      activeDeadlineSeconds: 3600
      template:
        metadata:
          # With the servers' label, the pod would be part of their service.
          {{- include "atomix.podMetadata" (list . "-backup") | nindent 10 }}
        spec:
          restartPolicy: Never
          {{- include "atomix.backupPod" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "atomix.container" . | nindent 14 }}
              # Writes a new file, verifies it, and only then removes the oldest.
              args: [backup, /backups, --keep, "{{ int64 $backup.keep }}", --timeout, 5m]
              env:
                {{- include "atomix.env" (list $variables $backup.extraEnv) | nindent 16 }}
              # The verification loads the state, so it needs about as much memory as a server.
              resources:
                {{- include "atomix.resources" (dict "cpu" "100m" "memory" $memory "resources" $backup.resources) | nindent 16 }}
              volumeMounts:
                - { name: backups, mountPath: /backups }
                {{- if .Values.tls.enabled }}
                - { name: tls, mountPath: /etc/atomix/backup, readOnly: true }
                {{- end }}
                {{- if ($backup.token).secret }}
                - { name: atomix-token, mountPath: /etc/atomix/token, readOnly: true }
                {{- end }}
                {{- with $backup.extraVolumeMounts }}{{ toYaml . | nindent 16 }}{{ end }}
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: {{ $name }}-backups }
            {{- if .Values.tls.enabled }}
            - name: tls
              secret:
                secretName: {{ $tls.secret | default (print $name "-backup") | quote }}
                defaultMode: 0440
                # If this is the servers' secret, the job must not get the CA's key.
                items:
                  {{- range list $tls.ca $tls.cert $tls.key | uniq }}
                  - { key: {{ quote . }}, path: {{ quote . }} }
                  {{- end }}
            {{- end }}
            {{- if ($backup.token).secret }}{{ include "atomix.tokenVolume" $backup.token | nindent 12 }}{{ end }}
            {{- with $backup.extraVolumes }}{{ toYaml . | nindent 12 }}{{ end }}
{{- if .Values.maintenance }}
---
# The backups get a pod of their own, because their volume may be in another zone than a server's.
apiVersion: v1
kind: Pod
{{- $pod := include "atomix.podMetadata" (list . "-backups") | fromYaml }}
{{ include "atomix.metadata" (dict "root" . "suffix" "-backups" "labels" $pod.labels "annotations" $pod.annotations) }}
spec:
  {{- include "atomix.backupPod" . | nindent 2 }}
  terminationGracePeriodSeconds: 1
  containers:
    - name: backups
      {{- include "atomix.container" . | nindent 6 }}
      command: [sleep, infinity]
      workingDir: /backups
      {{- /* This pod mostly sleeps, so it requests little, but it has the job's limits to verify a backup. */}}
      {{- $resources := dict "requests" (dict "memory" "64Mi") "limits" ($backup.resources).limits }}
      resources:
        {{- include "atomix.resources" (dict "cpu" "100m" "memory" $memory "resources" $resources) | nindent 8 }}
      volumeMounts:
        - { name: backups, mountPath: /backups }
  volumes:
    - name: backups
      persistentVolumeClaim: { claimName: {{ $name }}-backups }
{{- end }}
{{- end }}
