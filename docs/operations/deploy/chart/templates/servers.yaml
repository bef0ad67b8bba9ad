{{- $name := include "atomix.name" . }}
{{- $selector := include "atomix.selector" . }}
{{- if and .Values.replicas (lt (int .Values.replicas) (int .Values.voters)) }}
{{- fail "`replicas` is below `voters`: lower `voters` too, and in a running cluster do that first" }}
{{- end }}
{{- /* Any pod may have a vote, and Kubernetes stops all surplus pods at once. */}}
{{- $current := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 }}
{{- if and .Values.replicas (gt (sub $current .Values.replicas) 1) }}
{{- fail (printf "lower `replicas` from %d by one at a time, or the cluster may lose its majority" $current) }}
{{- end -}}
apiVersion: v1
kind: Service
{{ include "atomix.metadata" (list . "") }}
spec:
  clusterIP: None
  # Servers must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - { name: atomix, port: 8701 }
    - { name: admin, port: 9701 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "atomix.metadata" (list . "") }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "atomix.metadata" (list . "") }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # A new cluster needs all servers at once.
  podManagementPolicy: Parallel
  # A ready server has caught up and votes. This time lets clients settle before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ $selector }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "atomix.pod" . | nindent 6 }}
      # A voter may take 25 s to hand its vote to a standby.
      terminationGracePeriodSeconds: {{ .Values.maintenance | ternary 1 30 }}
      {{- with .Values.spreadOver }}
      # A node that lacks one of these labels gets no server.
      topologySpreadConstraints:
        {{- range . }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{ $selector }}
        {{- end }}
      {{- end }}
      containers:
        - name: atomix
          {{- include "atomix.container" . | nindent 10 }}
          env:
            {{- include "atomix.env" . | nindent 12 }}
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
            requests: { cpu: {{ .Values.cpu }}, memory: {{ .Values.memory }} }
            limits: { memory: {{ .Values.memory }} }
          volumeMounts:
            - { name: data, mountPath: /var/lib/atomix }
            # For the temporary files of `atomix export` and `atomix import`.
            - { name: tmp, mountPath: /tmp }
            {{- if .Values.tls.enabled }}
            # Without subPath, so that renewed certificates arrive.
            - { name: tls, mountPath: /etc/atomix/tls, readOnly: true }
            {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        {{- if .Values.tls.enabled }}
        - name: tls
          secret: { secretName: {{ .Values.tls.secret | default (print $name "-tls") | quote }}, defaultMode: 0440 }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "atomix.claim" .Values.storage | nindent 8 }}
