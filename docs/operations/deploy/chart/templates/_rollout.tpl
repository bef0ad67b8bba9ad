{{/*
Rejects an upgrade that would stop a ready server while another server is down. Takes the root context and the
new pod template.

Kubernetes doesn't prevent that: a rollout ignores the disruption budget, and with `podManagementPolicy: Parallel`
it waits only for pods with a higher ordinal than the one that it is about to replace. So a rollout is safe as
long as every pod that is down has a higher ordinal than every ready pod. That is the case when a bad change is
stuck at the first pod it reached, and when no pod is ready.

Kubernetes 1.37 and later also replace all unready pods at once. A server that isn't ready may still be voting,
for example while its disk is full, so the check rejects a rollout that would replace it along with another pod.
*/}}
{{- define "atomix.checkRollout" -}}
{{- $root := first . -}}
{{- $values := $root.Values -}}
{{- $name := include "atomix.name" $root -}}
{{- $live := include "atomix.liveStatefulSet" $root | fromJson -}}
{{- $replicas := int $values.replicas -}}
{{- $current := dig "spec" "replicas" $replicas $live | int -}}

{{- /* Any pod may have a vote, and Kubernetes stops all surplus pods at once. */ -}}
{{- if and $replicas (gt (sub $current $replicas) 1) -}}
{{- fail (printf "Lowering `replicas` from %d to %d would stop several servers at once, and the cluster could lose its majority. Lower `replicas` by one at a time." $current $replicas) -}}
{{- end -}}

{{- $container := dig "spec" "template" "spec" "containers" (list dict) $live | first -}}
{{- $isMaintenance := or $values.maintenance (has "sleep" ($container.command | default list)) -}}
{{- $isInstalled := include "atomix.liveService" $root | fromJson -}}
{{- if and $isInstalled $replicas (not $isMaintenance) (not $values.allowUnsafeRollout) -}}

{{- /* The checksum doesn't reflect `kubectl set image`, which the upgrade would undo. */ -}}
{{- $isSameTemplate := and
  (eq (dig "metadata" "annotations" "atomix/pod-checksum" "" $live) (sha256sum (last .)))
  (eq ($container.image | default "") (include "atomix.image" $root)) -}}
{{- $isManual := eq (dig "spec" "updateStrategy" "type" "" $live) "OnDelete" -}}
{{- $rollsOut := not (or $isSameTemplate $isManual) -}}

{{- /* Reading pods takes an extra permission, so skip it if all are ready. Only the budget notices a stopping pod. */ -}}
{{- $budget := include "atomix.live" (list $root "policy/v1" "PodDisruptionBudget" $name) | fromJson -}}
{{- $healthy := min (dig "status" "readyReplicas" 0 $live) (dig "status" "currentHealthy" 0 $budget) -}}
{{- if and (lt $healthy $current) (or $rollsOut (lt $replicas $current)) -}}
{{- $down := list -}}
{{- $running := list -}}
{{- range $ordinal := until $current -}}
{{- $pod := printf "%s-%d" $name $ordinal -}}
{{- if not (include "atomix.isReady" (list $root $pod)) -}}
{{- $down = append $down $pod -}}
{{- if include "atomix.isRunning" (list $root $pod) }}{{ $running = append $running $pod }}{{ end -}}
{{- else if and $down (or $rollsOut (ge $ordinal $replicas)) -}}
{{- fail (include "atomix.unsafeRollout" (dict "root" $root "pod" $pod "down" $down "rollsOut" $rollsOut)) -}}
{{- end -}}
{{- end -}}
{{- if and $rollsOut $running (gt (len $down) 1) (semverCompare ">=1.37.0-0" $root.Capabilities.KubeVersion.Version) -}}
{{- fail (include "atomix.simultaneousRollout" (dict "root" $root "down" $down)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Prints something if a pod exists, is ready and isn't stopping. Takes the root context and the pod's name. */}}
{{- define "atomix.isReady" -}}
{{- $pod := include "atomix.live" (list (first .) "v1" "Pod" (last .)) | fromJson -}}
{{- if not (dig "metadata" "deletionTimestamp" "" $pod) -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") }}ready{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Prints something if a pod's server is running and isn't stopping. Takes the same arguments. */}}
{{- define "atomix.isRunning" -}}
{{- $pod := include "atomix.live" (list (first .) "v1" "Pod" (last .)) | fromJson -}}
{{- if not (dig "metadata" "deletionTimestamp" "" $pod) -}}
{{- range dig "status" "containerStatuses" list $pod -}}
{{- if and (eq .name "atomix") (hasKey (.state | default dict) "running") }}running{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "atomix.simultaneousRollout" -}}
This upgrade would stop {{ join " and " .down }} at the same time, because this version of Kubernetes replaces all unready pods at once. At least one of those servers is running and may be voting, so the cluster could lose its majority. Nothing was changed.

Wait until they are ready, and then run the upgrade again.

If this upgrade is the fix, replace the pods yourself:
  1. Turn off automatic rollouts:
     {{ include "atomix.setStrategy" (list .root "OnDelete") }}
  2. Run the upgrade again.
  3. Delete the unready pods one at a time. Before you delete the next one, wait until `atomix status` shows that the new server has caught up.
  4. Once all pods are ready, let Kubernetes update the other pods:
     {{ include "atomix.setStrategy" (list .root "RollingUpdate") }}

If the cluster has no leader anyway, or to accept a possible outage, set allowUnsafeRollout=true.
{{- end -}}

{{- define "atomix.unsafeRollout" -}}
{{- $down := join " and " .down -}}
This upgrade would stop {{ .pod }} while {{ $down }} {{ eq (len .down) 1 | ternary "is" "are" }} not ready, so the cluster could lose its majority. Nothing was changed.

Wait for {{ $down }} or fix the cause, and then run the upgrade again.
{{- if .rollsOut }}

If this upgrade is the fix, replace the broken pods first:
  1. Turn off automatic rollouts:
     {{ include "atomix.setStrategy" (list .root "OnDelete") }}
  2. Run the upgrade again.
  3. Delete the broken pods one at a time, and wait until all pods are ready:
{{- range .down }}
     kubectl --namespace {{ $.root.Release.Namespace }} delete pod {{ . }}
{{- end }}
  4. Let Kubernetes update the other pods:
     {{ include "atomix.setStrategy" (list .root "RollingUpdate") }}
{{- end }}

To skip this check and accept a possible outage, set allowUnsafeRollout=true.
{{- end -}}

{{/*
The command that sets the StatefulSet's update strategy. Takes the root context and the strategy. The strategy
isn't a value, because server-side apply can't remove the `rollingUpdate` field that Kubernetes adds by default.
*/}}
{{- define "atomix.setStrategy" -}}
{{- $patch := dict "spec" (dict "updateStrategy" (dict "type" (last .) "rollingUpdate" nil)) -}}
kubectl --namespace {{ (first .).Release.Namespace }} patch statefulset {{ include "atomix.name" (first .) }} --patch '{{ toJson $patch }}'
{{- end -}}
