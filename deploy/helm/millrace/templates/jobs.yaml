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
{{- $volumes := dict "users" (include "millrace.usersVolume" . | fromYaml) "applied" (dict "configMap" (dict "name" (print $name "-applied") "optional" true)) }}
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
  wanted: {{ include "millrace.wanted" . | quote }}
{{- end }}
{{- end }}
