{{- $name := include "atomix.name" . }}
{{- $selector := include "atomix.selector" . }}
{{- if and .Values.replicas (lt (int .Values.replicas) (int .Values.voters)) }}
{{- fail "`replicas` is below `voters`, so there would be too few servers. Lower `voters` too. In a running cluster, do that first, in a separate upgrade." }}
{{- end }}
{{- $template := include "atomix.serverPod" . }}
{{- include "atomix.checkRollout" (list . $template) -}}
apiVersion: v1
kind: Service
{{ include "atomix.metadata" (dict "root" . "annotations" (dict "atomix/placement" (include "atomix.placement" .))) }}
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
{{ include "atomix.metadata" (dict "root" .) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "atomix.metadata" (dict "root" . "annotations" (dict "atomix/pod-checksum" (sha256sum $template))) }}
spec:
  serviceName: {{ quote $name }}
  replicas: {{ .Values.replicas }}
  # A new cluster needs all servers at once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $selector }}
  template:
    {{- $template | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "atomix.claim" .Values.storage | nindent 8 }}
