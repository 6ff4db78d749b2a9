{{/* A value as text. Without toJson, Helm prints 604800000 as 6.048e+08. */}}
{{- define "millrace.text" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{/* A map as lines of a properties file. */}}
{{- define "millrace.properties" -}}
{{- range $key, $value := . }}
{{ $key }}={{ include "millrace.text" $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}

{{- define "millrace.providers" -}}
config.providers=env,dir
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- end }}

{{/* The key and the certificate. Takes the root and a prefix for the settings. */}}
{{- define "millrace.keyStore" -}}
{{- $prefix := last . -}}
{{ $prefix }}ssl.keystore.type=PEM
{{- with (first .).Values.tls.combinedFile }}
{{ $prefix }}ssl.keystore.location=/etc/millrace/tls/{{ . }}
{{- else }}
{{ $prefix }}ssl.keystore.key=${dir:/etc/millrace/tls:tls.key}
{{ $prefix }}ssl.keystore.certificate.chain=${dir:/etc/millrace/tls:tls.crt}
{{- end }}
{{- end }}

{{/* What nodes and commands need to read Secrets, and to connect by TLS. */}}
{{- define "millrace.stores" -}}
{{ include "millrace.providers" . }}
{{- if .Values.tls.secretName }}
{{ include "millrace.keyStore" (list . "") }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/millrace/tls/ca.crt
{{- end }}
{{- end }}

{{/*
How the listeners are secured, as YAML: `protocols` by listener, `hasAuthorizer`, and the listeners that the chart has `closed`.
Logins may also come from `config`. Either way the nodes' listeners then demand one. Nodes log in with their secret whatever the
protocol is, so that change needs no pause.
*/}}
{{- define "millrace.security" -}}
{{- $config := .Values.config | default dict }}
{{- $base := empty .Values.tls.secretName | ternary "PLAINTEXT" "SSL" }}
{{- $protocols := dict "CLIENT" $base "INTERNAL" $base "CONTROLLER" $base }}
{{- if (.Values.auth).enabled }}{{ $_ := set $protocols "CLIENT" (print "SASL_" $base) }}{{ end }}
{{- range get $config "listener.security.protocol.map" | nospace | upper | splitList "," | compact }}
  {{- $_ := set $protocols (splitList ":" . | first) (splitList ":" . | last) }}
{{- end }}
{{- if (.Values.external).enabled }}{{ $_ := merge $protocols (dict "EXTERNAL" $protocols.CLIENT) }}{{ end }}
{{- $hasAuthorizer := or (.Values.auth).enabled (get $config "authorizer.class.name") | empty | not }}
{{- $bypassesCertificates := and (eq .Values.tls.clientAuth "required") (list $protocols.INTERNAL $protocols.CONTROLLER | has "PLAINTEXT") }}
{{- $closed := list }}
{{- if or $hasAuthorizer $bypassesCertificates (values $protocols | join "," | contains "SASL_") }}
  {{- range list "INTERNAL" "CONTROLLER" }}
    {{- if not (get $protocols . | hasPrefix "SASL_") }}
      {{- $_ := set $protocols . (print "SASL_" (get $protocols .)) }}
      {{- $closed = append $closed . }}
    {{- end }}
  {{- end }}
{{- end }}
{{- dict "protocols" $protocols "hasAuthorizer" $hasAuthorizer "closed" $closed | toYaml }}
{{- end }}

{{- define "millrace.listeners" -}}
{{- $pod := print "${env:POD_NAME}." (include "millrace.domain" .) }}
{{- $security := include "millrace.security" . | fromYaml }}
{{- $listeners := "${env:POD_LISTENERS}" }}
{{- $advertised := printf "CLIENT://%s:9092,INTERNAL://%s:9091" $pod $pod }}
{{- $external := .Values.external | default dict }}
{{- if $external.enabled }}
  {{- $host := $external.host | default "${env:HOST_IP}" | replace "{index}" "${env:POD_INDEX}" }}
  {{- $port := eq (toString $external.type) "LoadBalancer" | ternary "9094" "${env:POD_NODE_PORT}" }}
  {{- $listeners = print $listeners ",EXTERNAL://:9094" }}
  {{- $advertised = printf "%s,EXTERNAL://%s:%s" $advertised $host $port }}
{{- end }}
{{- $map := list }}
{{- range $listener, $protocol := $security.protocols }}{{ $map = append $map (print $listener ":" $protocol) }}{{ end -}}
listeners={{ $listeners }}
advertised.listeners={{ $advertised }}
listener.security.protocol.map={{ join "," $map }}
inter.broker.listener.name=INTERNAL
controller.listener.names=CONTROLLER
{{- range $security.closed }}
listener.name.{{ lower . }}.sasl.enabled.mechanisms=SCRAM-SHA-512
{{- if and $.Values.tls.secretName (get $security.protocols . | eq "SASL_SSL") }}
listener.name.{{ lower . }}.ssl.client.auth={{ get ($.Values.config | default dict) "ssl.client.auth" | default "required" }}
{{- end }}
{{- end }}
{{- if .Values.tls.secretName }}
{{- if not (.Values.auth).enabled }}
ssl.client.auth=required
{{- end }}
listener.name.client.ssl.client.auth={{ .Values.tls.clientAuth }}
{{- if $external.enabled }}
listener.name.external.ssl.client.auth={{ .Values.tls.clientAuth }}
{{- end }}
{{- end }}
{{- if (.Values.auth).enabled }}
sasl.enabled.mechanisms=SCRAM-SHA-512
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users={{ prepend (.Values.auth.superUsers | default list) "User:admin" | join ";" | replace "\\" "\\\\" }}
{{- end }}
{{- end }}

{{- define "millrace.gateways" -}}
{{- $ports := include "millrace.gatewayPorts" . | fromYaml }}
{{- $secure := empty .Values.tls.secretName | ternary "" "s" }}
{{- $hosts := include "millrace.hosts" (list . (include "millrace.name" .)) }}
{{- if $ports }}
millrace.gateway.broker.listener.name=CLIENT
{{- with get $ports "http-gateway" }}
millrace.gateway.http.listener=http{{ $secure }}://:{{ . }}
{{- end }}
{{- with $ports.schemas }}
millrace.gateway.schemas.listener=http{{ $secure }}://:{{ . }}
{{- end }}
{{- if pick $ports "http-gateway" "schemas" }}
{{- $http := .Values.gateways.http | default dict }}
millrace.gateway.http.allowed.hosts={{ prepend ($http.allowedHosts | default list) $hosts | join "," }}
millrace.gateway.http.allowed.origins={{ join "," $http.allowedOrigins }}
{{- end }}
{{- with $ports.mqtt }}
millrace.gateway.mqtt.listener=mqtt{{ $secure }}://:{{ . }}
millrace.gateway.mqtt.routes={{ $.Values.gateways.mqtt.routes | default (list "#:mqtt") | join "," }}
{{- end }}
{{- if $secure }}
{{ include "millrace.keyStore" (list . "millrace.gateway.") }}
{{- end }}
{{- end }}
{{- end }}

{{/* Empty unless the console has a Service. It takes passwords without TLS only on loopback, which `port-forward` reaches. */}}
{{- define "millrace.consoleService" -}}
{{- $hasLogins := (include "millrace.security" . | fromYaml).protocols.CLIENT | hasPrefix "SASL_" }}
{{- if and (.Values.console).enabled (or .Values.tls.secretName (not $hasLogins)) }}{{ include "millrace.name" . }}-console{{ end }}
{{- end }}

{{- define "millrace.console" -}}
{{- if (.Values.console).enabled }}
{{- $service := include "millrace.consoleService" . }}
millrace.console.listener=http{{ if .Values.tls.secretName }}s{{ end }}://{{ if not $service }}127.0.0.1{{ end }}:8092
millrace.console.broker.listener.name=CLIENT
millrace.console.allow.changes={{ .Values.console.allowChanges | default false }}
{{- if $service }}
millrace.console.allowed.hosts={{ include "millrace.hosts" (list . $service) | prepend (.Values.console.allowedHosts | default list) | join "," }}
{{- end }}
{{- if .Values.tls.secretName }}
{{ include "millrace.keyStore" (list . "millrace.console.") }}
{{- end }}
{{- end }}
{{- end }}

{{- define "millrace.tiers" -}}
{{- $tiers := .Values.tiers }}
{{- if $tiers.url }}
remote.log.storage.system.enable=true
millrace.remote.url={{ $tiers.url }}
millrace.remote.credentials={{ $tiers.credentials }}
{{- range $key, $value := $tiers.options }}
{{- include "millrace.properties" (dict (print "millrace.remote.option." $key) $value) }}
{{- end }}
{{- if $tiers.secretName }}
{{- range $tiers.secretEntries }}
millrace.remote.option.{{ . }}={{ printf "${dir:/etc/millrace/store:%s}" . }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The default of min.insync.replicas for a number of brokers. */}}
{{- define "millrace.inSync" }}{{ ge (int .) 3 | ternary 2 1 }}{{ end }}

{{/* The lines of server.properties that follow from all values but `config`. */}}
{{- define "millrace.ownProperties" -}}
{{- $voters := list }}
{{- range until (int .Values.controllers) }}
  {{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . (include "millrace.name" $) . (include "millrace.domain" $)) }}
{{- end }}
{{- $copies := min 3 .Values.replicas }}
{{- $inSync := include "millrace.inSync" .Values.replicas }}
{{- include "millrace.stores" . }}
node.id=${env:POD_INDEX}
process.roles=${env:POD_ROLES}
{{ include "millrace.listeners" . }}
controller.quorum.voters={{ join "," $voters }}
millrace.node.secret=${env:NODE_SECRET}
millrace.http.listener=:9644
{{- if include "millrace.tokenSecret" . }}
millrace.http.token=${env:MILLRACE_HTTP_TOKEN}
{{- end }}
log.dirs=/data/logs
default.replication.factor={{ $copies }}
min.insync.replicas={{ $inSync }}
offsets.topic.replication.factor={{ $copies }}
transaction.state.log.replication.factor={{ $copies }}
transaction.state.log.min.isr={{ $inSync }}
share.coordinator.state.topic.replication.factor={{ $copies }}
share.coordinator.state.topic.min.isr={{ $inSync }}
{{- include "millrace.gateways" . }}
{{- include "millrace.console" . }}
{{- include "millrace.tiers" . }}
{{- if .Values.encryption.secretName }}
millrace.encryption.key.file=/etc/millrace/encryption/keys
{{- end }}
{{- end }}

{{- define "millrace.serverProperties" -}}
{{- $config := omit (.Values.config | default dict) "listener.security.protocol.map" }}
{{- range include "millrace.ownProperties" . | splitList "\n" }}
{{- if not (splitList "=" . | first | hasKey $config) }}
{{ . }}
{{- end }}
{{- end }}
{{- include "millrace.properties" $config }}
{{- end }}

{{/* For commands in pods and jobs. They act as a node, so they need no user, and work while no pod is ready. */}}
{{- define "millrace.clientProperties" -}}
{{- $protocol := (include "millrace.security" . | fromYaml).protocols.INTERNAL }}
{{- $servers := list }}
{{- range until (min 3 .Values.replicas | int) }}
  {{- $servers = append $servers (printf "%s-%d.%s:9091" (include "millrace.name" $) . (include "millrace.domain" $)) }}
{{- end }}
{{- include "millrace.stores" . }}
bootstrap.servers={{ join "," $servers }}
security.protocol={{ $protocol }}
{{- if hasPrefix "SASL_" $protocol }}
millrace.node.secret=${env:NODE_SECRET}
{{- end }}
{{- end }}

{{/* For `helm test`. It goes the way of an application, unless `config` has logins or rights that the chart does not know. */}}
{{- define "millrace.testProperties" -}}
{{- $protocols := (include "millrace.security" . | fromYaml).protocols }}
{{- if and (hasPrefix "SASL_" $protocols.INTERNAL) (not (.Values.auth).enabled) }}
{{- include "millrace.clientProperties" . }}
{{- else }}
{{- include "millrace.stores" . }}
bootstrap.servers={{ include "millrace.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:9092
security.protocol={{ $protocols.CLIENT }}
{{- end }}
{{- end }}

{{/* The input of files/apply. */}}
{{- define "millrace.wanted" -}}
{{- $config := .Values.config | default dict }}
{{- $rows := list }}
{{- $inSync := include "millrace.inSync" .Values.replicas }}
{{- range $key, $default := dict "min.insync.replicas" $inSync "unclean.leader.election.enable" "false" "millrace.durability" "fsync" }}
  {{- if hasKey $config $key }}
    {{- $rows = append $rows (list "setting" $key (include "millrace.text" (get $config $key))) }}
  {{- else }}
    {{- $rows = append $rows (list "default" $key $default) }}
  {{- end }}
{{- end }}
{{- range $topic := .Values.topics }}
  {{- $rows = append $rows (list "topic" .name (int .partitions) (int .replicationFactor)) }}
  {{- range $key, $value := .config }}
    {{- $rows = append $rows (list "topic-setting" $topic.name $key (include "millrace.text" $value)) }}
  {{- end }}
{{- end }}
{{- range include "millrace.users" . | fromJsonArray }}{{ $rows = append $rows (list "user" .) }}{{ end }}
{{- range $acl := (.Values.auth).acls }}
  {{- $who := printf "--%s-principal=User:%s" (empty .deny | ternary "allow" "deny") .user }}
  {{- $pattern := print "--resource-pattern-type=" (empty .prefixed | ternary "literal" "prefixed") }}
  {{- $resource := "--cluster" }}
  {{- range $kind, $name := pick . "topic" "group" "transactionalId" }}{{ $resource = printf "--%s=%s" (kebabcase $kind) $name }}{{ end }}
  {{- range .operations }}{{ $rows = append $rows (list "acl" $who $resource $pattern (print "--operation=" .)) }}{{ end }}
{{- end }}
{{- range $rows }}{{ join "\t" . }}{{ "\n" }}{{ end }}
{{- end }}
