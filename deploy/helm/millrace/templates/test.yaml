{{- $jobs := .Values.jobs | default dict }}
{{- $pod := dict "root" . "command" (list "bash" "-c" (.Files.Get "files/test")) "resources" $jobs.resources }}
{{- $_ := set $pod "env" (dict "AS_ADMIN" (not (empty (include "millrace.auth" .)))) }}
{{- $_ = set $pod "volumes" (dict "users" (include "millrace.usersVolume" . | fromYaml)) }}
# A pod and no job, so that `helm test --logs` finds it.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "millrace.name" . }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ merge (include "millrace.commandSelector" . | fromYaml) ($jobs.podLabels | default dict) | toJson }}
  annotations: {{ merge (dict "helm.sh/hook" "test" "helm.sh/hook-output-log-policy" "hook-failed") ($jobs.podAnnotations | default dict) | toJson }}
spec:
  restartPolicy: Never
  {{- include "millrace.commandPod" $pod | nindent 2 }}
