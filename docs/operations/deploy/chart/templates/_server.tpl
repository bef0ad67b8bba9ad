{{/* The pod template of the servers. */}}
{{- define "atomix.serverPod" -}}
metadata:
  {{- include "atomix.podMetadata" (list . "") | nindent 2 }}
spec:
  {{- include "atomix.pod" . | nindent 2 }}
  # A voter may take 25 s to hand its vote to a standby.
  terminationGracePeriodSeconds: {{ .Values.maintenance | ternary 1 30 }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- with include "atomix.scheduling" . }}{{ trim . | nindent 2 }}{{ end }}
  containers:
    - name: atomix
      {{- include "atomix.container" . | nindent 6 }}
      env:
        {{- include "atomix.serverEnv" . | nindent 8 }}
      ports:
        - { name: atomix, containerPort: 8701 }
        - { name: admin, containerPort: 9701 }
        {{- if .Values.http.enabled }}
        - { name: http, containerPort: 8700 }
        {{- end }}
      {{- if .Values.maintenance }}
      command: [sleep]
      args: [infinity]
      {{- else }}
      args: [serve]
      livenessProbe:
        httpGet: { path: /live, port: admin }
        timeoutSeconds: 5
      readinessProbe:
        httpGet: { path: /ready, port: admin }
        # A new pod has a new address. Until DNS caches have it, the other servers can't dial this one,
        # so a rollout or a drain must not stop the next pod.
        initialDelaySeconds: {{ add .Values.dnsCacheSeconds 5 }}
        periodSeconds: 2
      {{- end }}
      # The server needs three times its memory quota.
      resources:
        {{- include "atomix.serverResources" . | nindent 8 }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/atomix }
        # For the temporary files of `atomix export` and `atomix import`.
        - { name: tmp, mountPath: /tmp }
        {{- if .Values.tls.enabled }}
        # Without subPath, so that renewed certificates arrive.
        - { name: tls, mountPath: /etc/atomix/tls, readOnly: true }
        {{- end }}
        {{- if (.Values.token).secret }}
        - { name: atomix-token, mountPath: /etc/atomix/token, readOnly: true }
        {{- end }}
        {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - { name: tmp, emptyDir: {} }
    {{- if .Values.tls.enabled }}
    - name: tls
      secret: { secretName: {{ include "atomix.tlsSecret" . | quote }}, defaultMode: 0440 }
    {{- end }}
    {{- if (.Values.token).secret }}{{ include "atomix.tokenVolume" .Values.token | nindent 4 }}{{ end }}
    {{- with .Values.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end -}}
