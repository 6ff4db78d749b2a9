{{/*
Fails if an upgrade would restart a ready pod while another pod is not ready. Kubernetes restarts the pods from the highest
number down, and does not wait for a pod with a lower number, so two nodes would be down at once.
`helm rollback` renders nothing, and `helm template` sees no pods, so neither is checked.
*/}}
{{- define "millrace.checkRestarts" -}}
{{- $installed := (include "millrace.installed" . | fromJson).data }}
{{- if and $installed (not $installed.maintenance) (not .Values.maintenance) }}
  {{- $name := include "millrace.name" . }}
  {{- $checksum := include "millrace.podChecksum" . }}
  {{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- if ne $checksum (dig "spec" "template" "metadata" "annotations" "checksum/pod" "" $set) }}
    {{- /* Pods that the upgrade adds or removes do not count. */}}
    {{- $kept := min .Values.replicas ($installed.replicas | default .Values.replicas) | int }}
    {{- $restarted := dict }}
    {{- $unready := list }}
    {{- range $number := until $kept }}
      {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $number) }}
      {{- $state := dict "number" $number "checksum" (dig "metadata" "annotations" "checksum/pod" "" $pod) "problem" (include "millrace.podProblem" $pod) }}
      {{- if $state.problem }}
        {{- $unready = append $unready $state }}
      {{- else if ne $state.checksum $checksum }}
        {{- /* The last one is kept, which Kubernetes restarts first. */}}
        {{- $restarted = $state }}
      {{- end }}
    {{- end }}
    {{- if $restarted }}{{ include "millrace.refuseRestart" (list . $restarted $unready) }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Fails if a pod forbids a restart. Takes the root, the ready pod that restarts first, and the pods that are not ready. */}}
{{- define "millrace.refuseRestart" -}}
{{- $root := first . }}
{{- $restarted := index . 1 }}
{{- $name := include "millrace.name" $root }}
{{- $ignored := toStrings ($root.Values.ignoreUnreadyPods | default list) }}
{{- $numbers := list }}
{{- $problems := list }}
{{- range last . }}
  {{- /* An earlier upgrade has stopped at this pod. Kubernetes replaces the pod first, and waits until it is ready. */}}
  {{- $isRepairedFirst := and (gt .number $restarted.number) .checksum (ne .checksum $restarted.checksum) }}
  {{- if not (or $isRepairedFirst (has (toString .number) $ignored)) }}
    {{- $numbers = append $numbers .number }}
    {{- $problems = append $problems (printf "%s-%d is not ready (%s)" $name .number .problem) }}
  {{- end }}
{{- end }}
{{- if $problems }}
  {{- $describe := printf "kubectl --namespace %s describe pod %s-%d" $root.Release.Namespace $name (first $numbers) }}
  {{- $override := printf "--set 'ignoreUnreadyPods={%s}'" (concat $ignored (toStrings $numbers) | join ",") }}
  {{- fail (printf "this upgrade would restart the ready pod %s-%d while %s. With two nodes down, the cluster may stop accepting writes, so nothing was changed. Find the cause with `%s`, and upgrade again when all pods are ready. To upgrade anyway, add %s" $name $restarted.number (join " and " $problems) $describe $override) }}
{{- end }}
{{- end }}

{{/* Why a pod is not ready, or empty if it is ready. Takes the pod, which is empty if it does not exist. */}}
{{- define "millrace.podProblem" -}}
{{- $conditions := dict }}
{{- range dig "status" "conditions" list . }}{{ $_ := set $conditions .type . }}{{ end }}
{{- if not . }}the pod does not exist
{{- else if .metadata.deletionTimestamp }}Terminating
{{- else if ne (dig "Ready" "status" "" $conditions) "True" }}
  {{- $reasons := list }}
  {{- range dig "status" "containerStatuses" list . }}{{ $reasons = append $reasons (dig "state" "waiting" "reason" "" .) }}{{ end }}
  {{- $reasons = concat $reasons (list (dig "PodScheduled" "reason" "" $conditions) (dig "Ready" "reason" "" $conditions) (dig "status" "phase" "" .)) }}
  {{- compact $reasons | first | default "no status" }}
{{- end }}
{{- end }}
