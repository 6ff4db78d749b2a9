{{- $name := include "millrace.name" . }}
{{- $domain := include "millrace.domain" . }}
{{- $tls := .Values.tls }}
{{- if gt (int .Values.controllers) (int .Values.replicas) }}
  {{- fail "controllers is above replicas; for a single node set both to 1" }}
{{- end }}
{{- if and (not $tls.secretName) (or $tls.combinedFile (ne $tls.clientAuth "none")) }}
  {{- fail "tls.clientAuth and tls.combinedFile need tls.secretName" }}
{{- end }}
{{- $gateways := include "millrace.gatewayPorts" . | fromYaml }}
{{- if and $gateways (eq $tls.clientAuth "required") }}
  {{- fail "a gateway has no client certificate for the brokers; turn the gateways off, or use SASL in place of tls.clientAuth=required" }}
{{- end }}
{{- $tiers := .Values.tiers }}
{{- if and (not $tiers.url) (or $tiers.secretName $tiers.options (ne $tiers.credentials "keys")) }}
  {{- fail "tiers.secretName, tiers.options and tiers.credentials need tiers.url" }}
{{- end }}
{{- $controllers := toString (int .Values.controllers) }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "controllers" $controllers }}
{{- if ne $installed $controllers }}
  {{- fail (printf "controllers cannot change after the installation; set it to %s" $installed) }}
{{- end }}
{{- $voters := list }}
{{- range until (int $controllers) }}
  {{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . $name . $domain) }}
{{- end }}
{{- $protocol := empty $tls.secretName | ternary "PLAINTEXT" "SSL" }}
{{- $copies := min 3 .Values.replicas }}
{{- $inSync := max 1 (sub $copies 1) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "millrace.metadata" . | nindent 2 }}
data:
  controllers: {{ quote $controllers }}
  server.properties: |
    config.providers=env,dir
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
    node.id=${env:POD_INDEX}
    process.roles=${env:POD_ROLES}
    listeners=${env:POD_LISTENERS}
    advertised.listeners=CLIENT://${env:POD_NAME}.{{ $domain }}:9092,INTERNAL://${env:POD_NAME}.{{ $domain }}:9091
    listener.security.protocol.map=CLIENT:{{ $protocol }},INTERNAL:{{ $protocol }},CONTROLLER:{{ $protocol }}
    inter.broker.listener.name=INTERNAL
    controller.listener.names=CONTROLLER
    controller.quorum.voters={{ join "," $voters }}
    millrace.node.secret=${env:NODE_SECRET}
    millrace.http.listener=:9644
    log.dirs=/data/logs
    default.replication.factor={{ $copies }}
    min.insync.replicas={{ $inSync }}
    offsets.topic.replication.factor={{ $copies }}
    transaction.state.log.replication.factor={{ $copies }}
    transaction.state.log.min.isr={{ $inSync }}
    share.coordinator.state.topic.replication.factor={{ $copies }}
    share.coordinator.state.topic.min.isr={{ $inSync }}
    {{- if $tls.secretName }}
    ssl.keystore.type=PEM
    {{- if $tls.combinedFile }}
    ssl.keystore.location=/etc/millrace/tls/{{ $tls.combinedFile }}
    {{- else }}
    ssl.keystore.key=${dir:/etc/millrace/tls:tls.key}
    ssl.keystore.certificate.chain=${dir:/etc/millrace/tls:tls.crt}
    {{- end }}
    ssl.truststore.type=PEM
    ssl.truststore.location=/etc/millrace/tls/ca.crt
    ssl.client.auth=required
    listener.name.client.ssl.client.auth={{ $tls.clientAuth }}
    {{- end }}
    {{- if $gateways }}
    {{- $secure := empty $tls.secretName | ternary "" "s" }}
    millrace.gateway.broker.listener.name=CLIENT
    {{- with get $gateways "http-gateway" }}
    {{- $http := $.Values.gateways.http }}
    {{- $service := printf "%s.%s" $name $.Release.Namespace }}
    {{- $hosts := list $name $service (print $service ".svc") (print $service ".svc." $.Values.clusterDomain) }}
    millrace.gateway.http.listener=http{{ $secure }}://:{{ . }}
    millrace.gateway.http.allowed.hosts={{ $http.allowedHosts | default list | concat $hosts | join "," }}
    millrace.gateway.http.allowed.origins={{ join "," $http.allowedOrigins }}
    {{- end }}
    {{- with $gateways.mqtt }}
    millrace.gateway.mqtt.listener=mqtt{{ $secure }}://:{{ . }}
    millrace.gateway.mqtt.routes={{ join "," $.Values.gateways.mqtt.routes }}
    {{- end }}
    {{- if $secure }}
    millrace.gateway.ssl.keystore.type=PEM
    {{- if $tls.combinedFile }}
    millrace.gateway.ssl.keystore.location=/etc/millrace/tls/{{ $tls.combinedFile }}
    {{- else }}
    millrace.gateway.ssl.keystore.key=${dir:/etc/millrace/tls:tls.key}
    millrace.gateway.ssl.keystore.certificate.chain=${dir:/etc/millrace/tls:tls.crt}
    {{- end }}
    {{- end }}
    {{- end }}
    {{- if $tiers.url }}
    remote.log.storage.system.enable=true
    millrace.remote.url={{ $tiers.url }}
    millrace.remote.credentials={{ $tiers.credentials }}
    {{- range $key, $value := $tiers.options }}
    millrace.remote.option.{{ $key }}={{ kindIs "string" $value | ternary $value (toJson $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
    {{- end }}
    {{- if $tiers.secretName }}
    {{- range $tiers.secretEntries }}
    millrace.remote.option.{{ . }}={{ printf "${dir:/etc/millrace/store:%s}" . }}
    {{- end }}
    {{- end }}
    {{- end }}
    {{- if .Values.encryption.secretName }}
    millrace.encryption.key.file=/etc/millrace/encryption/keys
    {{- end }}
    {{- range $key, $value := .Values.config }}
    {{- /* Without toJson, Helm prints 604800000 as 6.048e+08. */}}
    {{ $key }}={{ kindIs "string" $value | ternary $value (toJson $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
    {{- end }}
