{{- /* Each value is random. An upgrade keeps the installed values. */}}
{{- range $name, $secret := include "millrace.generatedSecrets" . | fromJson }}
{{- $installed := lookup "v1" "Secret" $.Release.Namespace $name }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{- include "millrace.metadata" $ | nindent 2 }}
data:
  {{- range $secret.keys }}
  {{ quote . }}: {{ dig "data" . (randAlphaNum 48 | b64enc) $installed }}
  {{- end }}
{{- end }}
