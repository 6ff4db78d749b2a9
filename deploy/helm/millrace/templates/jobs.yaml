{{- $name := include "millrace.name" . }}
{{- if ne (toString (.Values.jobs).enabled) "false" }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" .Values.replicas | int }}
{{- $inPod := printf "kubectl --namespace %s exec %s-0 --" .Release.Namespace $name }}
{{- $env := dict "REPLICAS" (int .Values.replicas) "RUNNING_REPLICAS" $running "IN_POD" $inPod }}
---
{{ include "millrace.job" (dict "root" . "suffix" "scale-down" "script" "check-scale-down" "hooks" "pre-upgrade,pre-rollback" "env" $env) }}
{{- if not .Values.maintenance }}
{{- $hooks := "post-install,post-upgrade,post-rollback" }}
{{- $env = dict "TIMEOUT_SECONDS" ((.Values.jobs).timeoutSeconds | default 240 | int) }}
{{- $_ := set $env "HAS_AUTHORIZER" (include "millrace.security" . | fromYaml).hasAuthorizer }}
{{- $_ = set $env "DEFAULTS_CHANGED" (ne (include "millrace.inSync" $running) (include "millrace.inSync" .Values.replicas)) }}
{{- $volumes := dict "users" (include "millrace.usersVolume" . | fromYaml) }}
{{- $records := dict }}
{{- range list "attempted" "applied" }}
  {{- $_ = set $volumes . (dict "configMap" (dict "name" (print $name "-" .) "optional" true)) }}
  {{- $_ = set $records . (lookup "v1" "ConfigMap" $.Release.Namespace (print $name "-" .) | dig "data" dict) }}
{{- end }}
{{- $unfinished := eq (get $records.attempted "revision") (get $records.applied "revision") | ternary "" (get $records.attempted "wanted") }}
---
# What this job, and those that have failed since the last success, may have done. A rollback leaves it, and so undoes that.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-attempted
  {{- include "millrace.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  revision: {{ quote .Release.Revision }}
  wanted: {{ print $unfinished (include "millrace.wanted" .) | splitList "\n" | uniq | join "\n" | quote }}
---
{{ include "millrace.job" (dict "root" . "suffix" "apply" "script" "apply" "hooks" $hooks "env" $env "volumes" $volumes) }}
---
# Helm writes this only after the job has succeeded. Like the volumes, it outlasts the release.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-applied
  {{- include "millrace.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hooks }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  revision: {{ quote .Release.Revision }}
  wanted: {{ include "millrace.wanted" . | quote }}
{{- end }}
{{- end }}
