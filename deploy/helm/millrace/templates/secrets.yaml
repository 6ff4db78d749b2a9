{{- /* The Secrets that the values do not name. Each entry is random, and an upgrade keeps it. */}}
{{- $secrets := dict }}
{{- if not .Values.nodeSecretName }}{{ $_ := set $secrets (include "millrace.nodeSecret" .) (list "secret") }}{{ end }}
{{- if not (.Values.auth).secretName }}{{ $_ := set $secrets (include "millrace.usersSecret" .) (include "millrace.users" . | fromJsonArray) }}{{ end }}
{{- if not (.Values.monitoring).tokenSecretName }}{{ $_ := set $secrets (include "millrace.tokenSecret" .) (list "token") }}{{ end }}
{{- range $name, $entries := $secrets }}
{{- if and $name $entries }}
{{- $installed := lookup "v1" "Secret" $.Release.Namespace $name }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{- include "millrace.metadata" $ | nindent 2 }}
data:
  {{- range $entries }}
  {{ quote . }}: {{ dig "data" . (randAlphaNum 48 | b64enc) $installed }}
  {{- end }}
{{- end }}
{{- end }}
