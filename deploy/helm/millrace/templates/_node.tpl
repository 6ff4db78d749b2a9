{{/* The spec of a node's pod. */}}
{{- define "millrace.nodePod" -}}
{{- $config := .Values.config | default dict }}
{{- $ownsTmp := true }}
{{- range .Values.extraVolumeMounts }}{{ if eq (clean .mountPath) "/tmp" }}{{ $ownsTmp = false }}{{ end }}{{ end }}
{{- include "millrace.pod" . }}
terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
topologySpreadConstraints: {{ toJson .Values.topologySpreadConstraints }}
affinity:
  {{- with .Values.affinity }}{{ toYaml . | nindent 2 }}{{ else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "millrace.selector" . | nindent 14 }}
  {{- end }}
{{- with .Values.initContainers }}
initContainers: {{ toJson . }}
{{- end }}
containers:
  - name: millrace
    {{- include "millrace.container" . | nindent 4 }}
    command: {{- list "bash" "-c" (.Files.Get "files/start") | toYaml | nindent 6 }}
    # Commands keep their state files here.
    workingDir: /data
    env:
      - name: POD_NAME
        valueFrom:
          fieldRef: {fieldPath: metadata.name}
      - name: CLUSTER_ID
        value: {{ include "millrace.clusterId" . | quote }}
      - name: NODE_SECRET
        valueFrom:
          secretKeyRef:
            name: {{ include "millrace.nodeSecret" . }}
            key: secret
      - {name: MILLRACE_COMMAND_CONFIG, value: /etc/millrace/config/client.properties}
      {{- if (include "millrace.security" . | fromYaml).protocols.INTERNAL | hasPrefix "SASL_" }}
      # Lets commands log in with the secret.
      - {name: KAFKA_MILLRACE_NODE_SECRET_ADMIN, value: "true"}
      {{- end }}
      # In images up to 0.5.0, which image.tag may select, the image's values of these two replace the lines of the file.
      - {name: MILLRACE_DEFAULT_LOG_DIRS, value: {{ get $config "log.dirs" | default "/data/logs" | quote }}}
      - {name: MILLRACE_DEFAULT_MILLRACE_HTTP_LISTENER, value: {{ get $config "millrace.http.listener" | default ":9644" | quote }}}
      {{- with include "millrace.tokenSecret" . }}
      - name: MILLRACE_HTTP_TOKEN
        valueFrom:
          secretKeyRef: {name: {{ . }}, key: token}
      {{- end }}
      {{- if (.Values.external).enabled }}
      - {name: FIRST_NODE_PORT, value: {{ .Values.external.firstNodePort | default 31090 | quote }}}
      - name: HOST_IP
        valueFrom:
          fieldRef: {fieldPath: status.hostIP}
      {{- end }}
      {{- with .Values.extraEnv }}{{ toYaml . | nindent 6 }}{{ end }}
    ports:
      - {name: internal, containerPort: 9091}
      - {name: client, containerPort: 9092}
      - {name: controller, containerPort: 9093}
      - {name: http, containerPort: 9644}
      {{- range $gateway, $port := include "millrace.gatewayPorts" . | fromYaml }}
      - {name: {{ $gateway }}, containerPort: {{ $port }}}
      {{- end }}
      {{- if (.Values.external).enabled }}
      - {name: external, containerPort: 9094}
      {{- end }}
      {{- if (.Values.console).enabled }}
      - {name: console, containerPort: 8092}
      {{- end }}
    lifecycle:
      # The last 30 s are for the stop itself.
      preStop:
        exec:
          {{- $seconds := sub .Values.terminationGracePeriodSeconds 30 | toString }}
          command: {{- list "bash" "-c" (.Files.Get "files/before-stop") "before-stop" $seconds (include "millrace.domain" .) | toYaml | nindent 12 }}
    startupProbe:
      httpGet: {path: /live, port: http}
      periodSeconds: 2
      failureThreshold: {{ div .Values.startupSeconds 2 }}
    livenessProbe:
      httpGet: {path: /live, port: http}
      timeoutSeconds: 5
      failureThreshold: 6
    readinessProbe:
      # Updates and evictions go on only when the replicas of the last pod have caught up.
      httpGet: {path: "/ready?in-sync", port: http}
      periodSeconds: 2
      timeoutSeconds: 2
    resources: {{ toJson .Values.resources }}
    volumeMounts:
      - {name: data, mountPath: /data}
      {{- if $ownsTmp }}
      - {name: millrace-tmp, mountPath: /tmp}
      {{- end }}
      - {name: config, mountPath: /etc/millrace/config, readOnly: true}
      {{- if .Values.tls.secretName }}
      - {name: tls, mountPath: /etc/millrace/tls, readOnly: true}
      {{- end }}
      {{- if .Values.tiers.secretName }}
      - {name: store, mountPath: /etc/millrace/store, readOnly: true}
      {{- end }}
      {{- if .Values.encryption.secretName }}
      - {name: encryption, mountPath: /etc/millrace/encryption, readOnly: true}
      {{- end }}
      {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 6 }}{{ end }}
  {{- with .Values.sidecars }}{{ toYaml . | nindent 2 }}{{ end }}
volumes:
  {{- if $ownsTmp }}
  - {name: millrace-tmp, emptyDir: {}}
  {{- end }}
  - name: config
    configMap:
      name: {{ include "millrace.name" . }}
  {{- with .Values.tls.secretName }}
  - name: tls
    secret:
      secretName: {{ . }}
  {{- end }}
  {{- with .Values.tiers.secretName }}
  - name: store
    secret:
      secretName: {{ . }}
  {{- end }}
  {{- with .Values.encryption.secretName }}
  - name: encryption
    secret:
      secretName: {{ . }}
  {{- end }}
  {{- with .Values.extraVolumes }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{/*
Changes whenever the pods must restart: with their template, or with server.properties. Each pod has it as an annotation,
so millrace.checkRestarts can tell which pods an upgrade restarts. The spec is parsed, so that its comments do not count.
*/}}
{{- define "millrace.podChecksum" -}}
{{- $metadata := list (.Values.podLabels | default dict) (.Values.podAnnotations | default dict) }}
{{- list $metadata (include "millrace.nodePod" . | fromYaml) (include "millrace.serverProperties" .) | toJson | sha256sum }}
{{- end }}
