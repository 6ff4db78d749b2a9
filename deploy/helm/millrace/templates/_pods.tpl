{{/* What the pods of nodes and of commands share. */}}
{{- define "millrace.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- range $key, $value := pick .Values "serviceAccountName" "priorityClassName" "runtimeClassName" "schedulerName" "dnsConfig" "hostAliases" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "millrace.container" -}}
{{- with .Values.image -}}
image: "{{ required "set image.repository to the repository that has your Millrace image, for example registry.example.com/millrace" .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ with .digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
{{- $strict := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext: {{ mergeOverwrite $strict (.Values.containerSecurityContext | default dict) | toJson }}
{{- end }}

{{- define "millrace.usersVolume" -}}
secret: {secretName: {{ include "millrace.usersSecret" . }}, optional: true}
{{- end }}

{{/* Pods that run commands. They must not match the selector of the nodes, or Services and the budget would count them. */}}
{{- define "millrace.commandSelector" -}}
app.kubernetes.io/name: millrace-command
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/*
The spec of such a pod. Takes `root`, `command`, `resources`, `env` as a map, `volumes` by their folder below /etc/millrace,
and perhaps the Secret of a `token` for its metrics.
The release's objects are optional, since some tools run the hooks of an upgrade before the installation too.
Of extraEnv and extraVolumes it gets only what its connections name: another volume may allow only one pod.
*/}}
{{- define "millrace.commandPod" -}}
{{- $root := .root }}
{{- $volumes := dict "config" (dict "configMap" (dict "name" (include "millrace.name" $root) "optional" true)) | merge (.volumes | default dict) }}
{{- with $root.Values.tls.secretName }}{{ $_ := set $volumes "tls" (dict "secret" (dict "secretName" . "optional" true)) }}{{ end }}
{{- $connections := print (include "millrace.clientProperties" $root) "\n" (include "millrace.testProperties" $root) }}
{{- $extraEnv := list }}
{{- range $root.Values.extraEnv }}
  {{- if contains (printf ":%s}" .name) $connections }}{{ $extraEnv = append $extraEnv . }}{{ end }}
{{- end }}
{{- $extraMounts := list }}
{{- $extraVolumes := dict }}
{{- range $mount := $root.Values.extraVolumeMounts }}
  {{- $path := clean .mountPath }}
  {{- $isTaken := or (eq $path "/tmp") (trimPrefix "/etc/millrace/" $path | hasKey $volumes) }}
  {{- range $index, $volume := $root.Values.extraVolumes }}
    {{- if and (eq .name $mount.name) (print $connections (toJson $extraEnv) | contains $path) (not $isTaken) }}
      {{- $name := print "extra-" $index }}
      {{- $extraMounts = append $extraMounts (merge (dict "name" $name) $mount) }}
      {{- $_ := set $extraVolumes $name $volume }}
    {{- end }}
  {{- end }}
{{- end }}
{{- include "millrace.pod" $root }}
containers:
  - name: millrace
    {{- include "millrace.container" $root | nindent 4 }}
    command: {{- toYaml .command | nindent 6 }}
    workingDir: /tmp
    resources: {{ .resources | default dict | toJson }}
    env:
      - {name: MILLRACE_COMMAND_CONFIG, value: /etc/millrace/config/client.properties}
      - name: NODE_SECRET
        valueFrom:
          secretKeyRef: {name: {{ include "millrace.nodeSecret" $root }}, key: secret, optional: true}
      {{- range $name, $value := .env }}
      - {name: {{ $name }}, value: {{ quote $value }}}
      {{- end }}
      {{- range $extraEnv }}
      - {{ toJson . }}
      {{- end }}
      {{- with .token }}
      - name: MILLRACE_HTTP_TOKEN
        valueFrom:
          secretKeyRef: {name: {{ . }}, key: token}
      {{- end }}
    volumeMounts:
      - {name: tmp, mountPath: /tmp}
      {{- range $name, $_ := $volumes }}
      - {name: {{ $name }}, mountPath: /etc/millrace/{{ $name }}, readOnly: true}
      {{- end }}
      {{- range $extraMounts }}
      - {{ toJson . }}
      {{- end }}
volumes:
  - {name: tmp, emptyDir: {}}
  {{- range $name, $source := merge $extraVolumes $volumes }}
  - {{ merge (dict "name" $name) $source | toJson }}
  {{- end }}
{{- end }}

{{/* A job that runs a `script` of files/ at the `hooks`. A failed one stays, with its log. Takes a `suffix`, and what commandPod takes. */}}
{{- define "millrace.job" -}}
{{- $jobs := .root.Values.jobs | default dict -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "millrace.name" .root }}-{{ .suffix }}
  {{- include "millrace.metadata" .root | nindent 2 }}
  annotations:
    helm.sh/hook: {{ .hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{ merge (include "millrace.commandSelector" .root | fromYaml) ($jobs.podLabels | default dict) | toJson }}
      annotations: {{ $jobs.podAnnotations | default dict | toJson }}
    spec:
      restartPolicy: Never
      {{- $_ := set . "command" (list "bash" "-c" (.root.Files.Get (print "files/" .script))) }}
      {{- include "millrace.commandPod" (set . "resources" $jobs.resources) | nindent 6 }}
{{- end }}

{{/* Has Prometheus scrape a `port` of the pods of a `selector` as a `job`. Takes `root`, a `name`, and perhaps the Secret of a `token`. */}}
{{- define "millrace.podMonitor" -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .name }}
  {{- include "millrace.metadata" .root | nindent 2 }}
    {{- with .root.Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{ toJson .selector }}
  podMetricsEndpoints:
    - port: {{ .port }}
      interval: 15s
      {{- with .token }}
      authorization:
        credentials: {name: {{ . }}, key: token}
      {{- end }}
      # The alerts and the dashboard expect these labels.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ .job }}}
        - {action: replace, targetLabel: cluster, replacement: {{ .root.Release.Namespace }}/{{ include "millrace.name" .root }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
