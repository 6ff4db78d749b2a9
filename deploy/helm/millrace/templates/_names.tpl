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

{{/*
Empty unless the chart has the Secret of a value. Takes the root, the value, and the suffix of the generated name.
Values that are also meant for `helm template` name the generated Secrets. An upgrade would delete those unless it renders them.
*/}}
{{- define "millrace.generates" -}}
{{- $root := first . }}
{{- $named := index . 1 }}
{{- if not $named }}true
{{- else if eq $named (printf "%s-%s" (include "millrace.name" $root) (last .)) }}
  {{- $installed := lookup "v1" "Secret" $root.Release.Namespace $named }}
  {{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $installed }}
  {{- $chart := dig "metadata" "labels" "app.kubernetes.io/name" "" $installed }}
  {{- if and (eq $release $root.Release.Name) (eq $chart "millrace") }}true{{ end }}
{{- end }}
{{- end }}

{{/* The Secrets that the chart creates, as JSON: by name, the `keys` and the `value` that can name another Secret. */}}
{{- define "millrace.generatedSecrets" -}}
{{- $secrets := dict }}
{{- $users := include "millrace.users" . | fromJsonArray }}
{{- $token := include "millrace.tokenSecret" . }}
{{- if include "millrace.generates" (list . .Values.nodeSecretName "nodes") }}{{ $_ := set $secrets (include "millrace.nodeSecret" .) (dict "value" "nodeSecretName" "keys" (list "secret")) }}{{ end }}
{{- if and $users (include "millrace.generates" (list . (.Values.auth).secretName "users")) }}{{ $_ := set $secrets (include "millrace.usersSecret" .) (dict "value" "auth.secretName" "keys" $users) }}{{ end }}
{{- if and $token (include "millrace.generates" (list . (.Values.monitoring).tokenSecretName "metrics")) }}{{ $_ := set $secrets $token (dict "value" "monitoring.tokenSecretName" "keys" (list "token")) }}{{ end }}
{{- toJson $secrets }}
{{- end }}

{{- define "millrace.clusterId" -}}
{{ .Values.clusterId | default (printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | printf "%.21sA") }}
{{- end }}
