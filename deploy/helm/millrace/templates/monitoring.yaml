{{- $monitoring := .Values.monitoring | default dict }}
{{- if $monitoring.podMonitor }}
{{- $nodes := dict "root" . "name" (include "millrace.name" .) "selector" (include "millrace.selector" . | fromYaml) }}
{{ include "millrace.podMonitor" (merge $nodes (dict "port" "http" "job" "millrace" "token" (include "millrace.tokenSecret" .))) }}
{{- end }}
{{- if $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
