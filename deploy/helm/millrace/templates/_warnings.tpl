{{/*
Warnings about access, as lines of text. NOTES.txt prints them. config.yaml repeats them as a comment, because
`helm template` prints no notes.
*/}}
{{- define "millrace.warnings" -}}
{{- $config := .Values.config | default dict }}
{{- if include "millrace.auth" . }}
{{- $mechanisms := dig "sasl.enabled.mechanisms" "SCRAM-SHA-512" $config }}
{{- if not (dig "listener.name.client.sasl.enabled.mechanisms" $mechanisms $config | toString | contains "SCRAM-SHA-512") }}
WARNING: admin and the users of auth.users cannot log in, and `helm test` fails.
  Add SCRAM-SHA-512 to the sasl.enabled.mechanisms of the listener CLIENT in config.
{{- end }}
{{- if and (hasKey $config "authorizer.class.name") (not (get $config "authorizer.class.name" | toString | trim)) }}
WARNING: every user has all permissions, because authorizer.class.name is empty in config.
  Remove that setting to enforce ACLs.
{{- end }}
{{- else if not (include "millrace.ownLogins" .) }}
WARNING: clients need no login. Set auth.enabled=true to require a login on all ports.
  If the cluster already has clients, first upgrade with auth.users and give the clients their passwords.
{{- else }}
{{- range (include "millrace.security" . | fromYaml).open }}
WARNING: the listener {{ . }} needs no login. Give the listener a SASL protocol in config.
{{- end }}
{{- if not (or (include "millrace.tokenSecret" .) (and (hasKey $config "millrace.http.token") (not .Values.mirrors))) }}
WARNING: the metrics need no token. Set monitoring.tokenSecretName to require a token.
{{- end }}
{{- end }}
{{- end }}
