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
{{- $certificate := get ($.Values.config | default dict) "ssl.client.auth" }}
{{- if and (or $certificate $.Values.tls.secretName) (get $security.protocols . | eq "SASL_SSL") }}
listener.name.{{ lower . }}.ssl.client.auth={{ $certificate | default "required" }}
{{- end }}
{{- end }}
{{- if .Values.tls.secretName }}
{{- if not (include "millrace.auth" .) }}
ssl.client.auth=required
{{- end }}
listener.name.client.ssl.client.auth={{ .Values.tls.clientAuth }}
{{- if $external.enabled }}
listener.name.external.ssl.client.auth={{ .Values.tls.clientAuth }}
{{- end }}
{{- end }}
{{- if include "millrace.auth" . }}
sasl.enabled.mechanisms=SCRAM-SHA-512
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users={{ prepend ((.Values.auth).superUsers | default list) "User:admin" | join ";" | replace "\\" "\\\\" }}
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

{{/*
How a command connects to a listener. It takes the nodes' own settings of TLS, also those of `config` and of variables
KAFKA_... in extraEnv. Takes the root and the listener.
*/}}
{{- define "millrace.connection" -}}
{{- $root := first . }}
{{- $protocol := get (include "millrace.security" $root | fromYaml).protocols (last .) }}
{{- $given := $root.Values.config | default dict | deepCopy }}
{{- range $root.Values.extraEnv }}
  {{- if hasPrefix "KAFKA_" .name }}
    {{- $_ := set $given (trimPrefix "KAFKA_" .name | lower | replace "_" ".") (printf "${env:%s}" .name) }}
  {{- end }}
{{- end }}
{{- $taken := dict }}
{{- range $prefix := list "" (printf "listener.name.%s." (last . | lower)) }}
  {{- range $key, $value := $given }}
    {{- if regexMatch (print "^" $prefix `ssl\.(key\.|keystore\.|truststore\.|endpoint\.)`) $key }}
      {{- $_ := set $taken (trimPrefix $prefix $key) $value }}
    {{- end }}
  {{- end }}
{{- end }}
{{- include "millrace.stores" $root }}
{{- if and $taken (hasSuffix "SSL" $protocol) }}
  {{- range $key, $value := $root.Values.config }}{{ if hasPrefix "config.providers" $key }}{{ $_ := set $taken $key $value }}{{ end }}{{ end }}
  {{- /* Where each pod has a key of its own, commands use that of the first. */}}
  {{- include "millrace.properties" $taken | replace "${env:POD_INDEX}" "0" | replace "${env:POD_NAME}" (print (include "millrace.name" $root) "-0") }}
{{- end }}
security.protocol={{ $protocol }}
{{- end }}

{{/* For commands in pods and jobs. They act as a node, so they need no user, and work while no pod is ready. */}}
{{- define "millrace.clientProperties" -}}
{{- $protocol := (include "millrace.security" . | fromYaml).protocols.INTERNAL }}
{{- $servers := list }}
{{- range until (min 3 .Values.replicas | int) }}
  {{- $servers = append $servers (printf "%s-%d.%s:9091" (include "millrace.name" $) . (include "millrace.domain" $)) }}
{{- end }}
{{- include "millrace.connection" (list . "INTERNAL") }}
bootstrap.servers={{ join "," $servers }}
{{- if hasPrefix "SASL_" $protocol }}
millrace.node.secret=${env:NODE_SECRET}
{{- end }}
{{- end }}

{{/* For `helm test`. It goes the way of an application, unless `config` has logins, rights or certificates that the chart does not know. */}}
{{- define "millrace.testProperties" -}}
{{- $protocols := (include "millrace.security" . | fromYaml).protocols }}
{{- $hasOwnTls := and (hasSuffix "SSL" $protocols.CLIENT) (not .Values.tls.secretName) }}
{{- if and (or $hasOwnTls (hasPrefix "SASL_" $protocols.INTERNAL)) (not (include "millrace.auth" .)) }}
{{- include "millrace.clientProperties" . }}
{{- else }}
{{- include "millrace.connection" (list . "CLIENT") }}
bootstrap.servers={{ include "millrace.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:9092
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
