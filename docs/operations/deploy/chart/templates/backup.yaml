{{- if .Values.backup.enabled }}
{{- $name := include "atomix.name" . }}
{{- $tls := .Values.backup.tls -}}
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "atomix.metadata" (list . "-backups") }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  {{- include "atomix.claim" .Values.backup.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "atomix.metadata" (list . "-backup") }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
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
          labels: { app.kubernetes.io/name: {{ $name }}-backup }
          {{- with .Values.podAnnotations }}
          annotations: {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          restartPolicy: Never
          {{- include "atomix.pod" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "atomix.container" . | nindent 14 }}
              # Writes a new file, verifies it, and only then removes the oldest.
              args: [backup, /backups, --keep, "{{ int64 .Values.backup.keep }}", --timeout, 5m]
              env:
                - { name: NS, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
                - { name: ATOMIX_CLUSTER, value: "{{ $name }}.$(NS).svc:8701" }
                {{- if .Values.tls.enabled }}
                - { name: ATOMIX_TLS_CA, value: "/etc/atomix/backup/{{ $tls.ca }}" }
                - { name: ATOMIX_TLS_CERT, value: "/etc/atomix/backup/{{ $tls.cert }}" }
                - { name: ATOMIX_TLS_KEY, value: "/etc/atomix/backup/{{ $tls.key }}" }
                {{- end }}
              # The verification loads the state, so it needs about as much memory as a server.
              resources:
                requests: { cpu: 100m, memory: {{ .Values.memory }} }
                limits: { memory: {{ .Values.memory }} }
              volumeMounts:
                - { name: backups, mountPath: /backups }
                {{- if .Values.tls.enabled }}
                - { name: tls, mountPath: /etc/atomix/backup, readOnly: true }
                {{- end }}
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: {{ $name }}-backups }
            {{- if .Values.tls.enabled }}
            - name: tls
              secret: { secretName: {{ $tls.secret | default (print $name "-backup") | quote }}, defaultMode: 0440 }
            {{- end }}
{{- if .Values.maintenance }}
---
# The backups get a pod of their own, because their volume may be in another zone than a server's.
apiVersion: v1
kind: Pod
{{ include "atomix.metadata" (list . "-backups") }}
spec:
  {{- include "atomix.pod" . | nindent 2 }}
  terminationGracePeriodSeconds: 1
  containers:
    - name: backups
      {{- include "atomix.container" . | nindent 6 }}
      command: [sleep, infinity]
      workingDir: /backups
      resources:
        requests: { cpu: 100m, memory: 64Mi }
        limits: { memory: {{ .Values.memory }} }
      volumeMounts:
        - { name: backups, mountPath: /backups }
  volumes:
    - name: backups
      persistentVolumeClaim: { claimName: {{ $name }}-backups }
{{- end }}
{{- end }}
