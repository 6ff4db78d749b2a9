{{- if not .Values.nodeSecretName }}
{{- $name := printf "%s-nodes" (include "millrace.name" .) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{- include "millrace.metadata" . | nindent 2 }}
data:
  secret: {{ lookup "v1" "Secret" .Release.Namespace $name | dig "data" "secret" (randAlphaNum 48 | b64enc) }}
{{- end }}
