{{/* A label of each pod holds the StatefulSet's name and 11 more characters, and may have 63. */}}
{{- define "millrace.name" -}}
{{- $name := .Values.fullnameOverride | default .Release.Name | trunc 52 | trimSuffix "-" }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) }}
  {{- fail (printf "%s is not a valid Service name; set fullnameOverride to a name of lowercase letters, digits and dashes that starts with a letter" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* The DNS name of a pod is its name, a dot, and this. */}}
{{- define "millrace.domain" -}}
{{ include "millrace.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "millrace.selector" -}}
app.kubernetes.io/name: millrace
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "millrace.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "millrace.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The ports of the gateways that are on, by name, as YAML. `helm upgrade --reuse-values` may lack their values. */}}
{{- define "millrace.gatewayPorts" -}}
{{- if ((.Values.gateways).http).enabled }}
http-gateway: 8082
{{- end }}
{{- if ((.Values.gateways).schemas).enabled }}
schemas: 8081
{{- end }}
{{- if ((.Values.gateways).mqtt).enabled }}
mqtt: {{ empty .Values.tls.secretName | ternary 1883 8883 }}
{{- end }}
{{- end }}

{{/* The names of a Service in the cluster, between commas. Takes the root and the Service. */}}
{{- define "millrace.hosts" -}}
{{- $root := first . }}
{{- $long := printf "%s.%s" (last .) $root.Release.Namespace }}
{{- list (last .) $long (print $long ".svc") (print $long ".svc." $root.Values.clusterDomain) | join "," }}
{{- end }}

{{- define "millrace.nodeSecret" -}}
{{ .Values.nodeSecretName | default (print (include "millrace.name" .) "-nodes") }}
{{- end }}

{{- define "millrace.usersSecret" -}}
{{ (.Values.auth).secretName | default (print (include "millrace.name" .) "-users") }}
{{- end }}

{{/* Empty if the metrics need no token. */}}
{{- define "millrace.tokenSecret" -}}
{{- $hasOwnToken := and (hasKey (.Values.config | default dict) "millrace.http.token") (not .Values.mirrors) }}
{{- $followsOwnLogins := and (include "millrace.ownLogins" .) (not $hasOwnToken) (not (include "millrace.keepsOpenPorts" .)) }}
{{- if (.Values.monitoring).tokenSecretName }}{{ .Values.monitoring.tokenSecretName }}
{{- else if or (include "millrace.auth" .) $followsOwnLogins }}{{ include "millrace.name" . }}-metrics
{{- end }}
{{- end }}

{{/* The users of SCRAM, as a list in JSON. */}}
{{- define "millrace.users" -}}
{{- $users := (.Values.auth).users | default list }}
{{- if include "millrace.auth" . }}{{ $users = prepend $users "admin" }}{{ end }}
{{- uniq $users | toJson }}
{{- end }}

{{/* The Secrets that the chart creates because the values name none, as JSON: by name, the `keys` and the `value` that is empty. */}}
{{- define "millrace.generatedSecrets" -}}
{{- $secrets := dict }}
{{- $users := include "millrace.users" . | fromJsonArray }}
{{- $token := include "millrace.tokenSecret" . }}
{{- if not .Values.nodeSecretName }}{{ $_ := set $secrets (include "millrace.nodeSecret" .) (dict "value" "nodeSecretName" "keys" (list "secret")) }}{{ end }}
{{- if and $users (not (.Values.auth).secretName) }}{{ $_ := set $secrets (include "millrace.usersSecret" .) (dict "value" "auth.secretName" "keys" $users) }}{{ end }}
{{- if and $token (not (.Values.monitoring).tokenSecretName) }}{{ $_ := set $secrets $token (dict "value" "monitoring.tokenSecretName" "keys" (list "token")) }}{{ end }}
{{- toJson $secrets }}
{{- end }}

{{- define "millrace.clusterId" -}}
{{ .Values.clusterId | default (printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | printf "%.21sA") }}
{{- end }}
