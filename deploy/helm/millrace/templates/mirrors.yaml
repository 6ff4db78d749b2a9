{{- $token := include "millrace.tokenSecret" . }}
{{- range $mirror, $values := .Values.mirrors }}
{{- $name := printf "%s-mirror-%s" (include "millrace.name" $) $mirror }}
{{- $properties := print (include "millrace.providers" $) (include "millrace.properties" .config) "\n" }}
{{- $selector := merge (dict "millrace/mirror" $mirror) (include "millrace.commandSelector" $ | fromYaml) }}
{{- $volumes := dict "mirror" (dict "configMap" (dict "name" $name)) }}
{{- with .secretName }}{{ $_ := set $volumes "source" (dict "secret" (dict "secretName" .)) }}{{ end }}
{{- $command := list "millrace" "mirror" "run" (printf "/etc/millrace/mirror/%s.properties" $mirror) }}
{{- $command = concat $command (list "--command-config" "/etc/millrace/config/client.properties" "--metrics" "0.0.0.0:9405") }}
{{- $resources := .resources | default (dict "requests" (dict "cpu" "100m" "memory" "512Mi")) }}
{{- $pod := include "millrace.commandPod" (dict "root" $ "command" $command "volumes" $volumes "resources" $resources "token" $token) | fromYaml }}
{{- $probe := dict "httpGet" (dict "path" "/health" "port" "metrics") "timeoutSeconds" 5 "failureThreshold" 12 }}
{{- $ports := list (dict "name" "metrics" "containerPort" 9405) }}
{{- $_ := merge (first $pod.containers) (dict "ports" $ports "livenessProbe" $probe "readinessProbe" $probe) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "millrace.metadata" $ | nindent 2 }}
data:
  {{ $mirror }}.properties: {{ quote $properties }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "millrace.metadata" $ | nindent 2 }}
spec:
  replicas: {{ dig "replicas" 1 $values }}
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ toJson $selector }}
      annotations:
        checksum/config: {{ print $properties (include "millrace.clientProperties" $) | sha256sum | quote }}
    spec: {{- toYaml $pod | nindent 6 }}
{{- if ($.Values.monitoring).podMonitor }}
---
{{ include "millrace.podMonitor" (dict "root" $ "name" $name "selector" $selector "port" "metrics" "job" "millrace-mirror" "token" $token) }}
{{- end }}
{{- if ($.Values.networkPolicy).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "millrace.metadata" $ | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ toJson $selector }}
  policyTypes: [Ingress]
  ingress:
    - from: {{ $.Values.networkPolicy.monitoring | default (list (dict "podSelector" dict)) | toJson }}
{{- end }}
{{- end }}
