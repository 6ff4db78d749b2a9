{{/* Fails for values that do not fit each other. */}}
{{- define "millrace.checkValues" -}}
{{- $config := .Values.config | default dict }}
{{- $tls := .Values.tls }}
{{- $auth := .Values.auth | default dict }}
{{- $hasAuth := include "millrace.auth" . }}
{{- $security := include "millrace.security" . | fromYaml }}
{{- $gateways := include "millrace.gatewayPorts" . | fromYaml }}
{{- if gt (int .Values.controllers) (int .Values.replicas) }}
  {{- fail "controllers is greater than replicas; lower controllers, for example to 1 for a single node" }}
{{- end }}
{{- $volumes := list "/data" }}
{{- range .Values.extraVolumeMounts }}{{ $volumes = append $volumes (clean .mountPath) }}{{ end }}
{{- range $setting, $folders := pick $config "log.dirs" "metadata.log.dir" }}
  {{- range $folder := splitList "," (toString $folders) }}
    {{- /* A relative folder lies below /data, and a variable is not known here. */}}
    {{- $path := trim $folder | hasPrefix "/" | ternary (trim $folder) (print "/data/" (trim $folder)) | clean }}
    {{- $isOnVolume := false }}
    {{- range $volumes }}{{ if hasPrefix (print . "/") (print $path "/") }}{{ $isOnVolume = true }}{{ end }}{{ end }}
    {{- if not $isOnVolume }}
      {{- fail (printf "%s in config has the directory %q, which is on no volume, so its data would be lost with the pod; remove the setting, or use a directory under /data" $setting $folder) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and (not $tls.secretName) (or $tls.combinedFile (ne $tls.clientAuth "none")) }}
  {{- fail "tls.clientAuth and tls.combinedFile need tls.secretName" }}
{{- end }}
{{- if and (or $gateways (.Values.console).enabled) (eq $tls.clientAuth "required") }}
  {{- fail "the gateways and the console have no client certificate to connect to the brokers; disable them, or use auth.enabled=true instead of tls.clientAuth=required" }}
{{- end }}
{{- $tiers := .Values.tiers }}
{{- if and (not $tiers.url) (or $tiers.secretName $tiers.options (ne $tiers.credentials "keys")) }}
  {{- fail "tiers.secretName, tiers.options and tiers.credentials need tiers.url" }}
{{- end }}
{{- if $hasAuth }}
  {{- if and $gateways (not $tls.secretName) }}
    {{- fail "the gateways accept passwords only over TLS; set tls.secretName, or auth.enabled=false for a cluster without logins" }}
  {{- end }}
  {{- range $listener, $protocol := $security.protocols }}
    {{- if not (hasPrefix "SASL_" $protocol) }}
      {{- fail (printf "the listener %s would accept clients without a login; give the listener a SASL protocol in config, or set auth.enabled=false" $listener) }}
    {{- end }}
  {{- end }}
  {{- if hasKey $config "super.users" }}{{ fail "move super.users from config to auth.superUsers, or set auth.enabled=false" }}{{ end }}
{{- else if or $auth.superUsers (and $auth.acls (not $security.hasAuthorizer)) }}
  {{- fail "auth.acls and auth.superUsers need auth.enabled=true" }}
{{- end }}
{{- if and (eq (toString (.Values.jobs).enabled) "false") (or $hasAuth $auth.users $auth.acls .Values.topics) }}
  {{- fail "a job creates the users, ACLs and topics; set jobs.enabled=true, or set auth.enabled=false and remove auth.users, auth.acls and topics" }}
{{- end }}
{{- $topics := list }}
{{- range .Values.topics }}
  {{- if has .name $topics }}{{ fail (printf "the topic %s is listed twice in topics; remove one entry" .name) }}{{ end }}
  {{- if gt (int .replicationFactor) (int $.Values.replicas) }}
    {{- fail (printf "the replicationFactor of the topic %s is greater than replicas; lower the factor, or add brokers" .name) }}
  {{- end }}
  {{- $topics = append $topics .name }}
{{- end }}
{{- $external := .Values.external | default dict }}
{{- range $listener, $isOutside := dict "EXTERNAL" $external.enabled "CLIENT" $external.gatewaysType }}
  {{- /* A line of `config` may waive tls.clientAuth=required for this listener. That is deliberate, and only gets a warning. */}}
  {{- $hasCertificates := and (eq $tls.clientAuth "required") (eq (get $security.protocols $listener) "SSL") }}
  {{- if and $isOutside (has $listener $security.open) (not $hasCertificates) (not $external.allowAnonymous) }}
    {{- fail "clients outside Kubernetes could connect without a login; set auth.enabled=true, or allow this with external.allowAnonymous=true" }}
  {{- end }}
{{- end }}
{{- if and (include "millrace.ownLogins" .) (not (include "millrace.keepsOpenPorts" .)) (not $external.allowAnonymous) }}
  {{- range $security.open }}
    {{- fail (printf "the listener %s would accept clients without a login, although another listener requires a login; give the listener a SASL protocol in config, or set external.allowAnonymous=true" .) }}
  {{- end }}
{{- end }}
{{- if and $external.gatewaysType (not $gateways) }}{{ fail "external.gatewaysType needs a gateway; enable gateways.http, gateways.mqtt or gateways.schemas" }}{{ end }}
{{- if $external.enabled }}
  {{- if and (eq (toString $external.type) "LoadBalancer") (not (contains "{index}" (toString $external.host))) }}
    {{- fail "each broker has its own load balancer and needs its own host name; set external.host to a name with {index}, such as kafka-{index}.example.com" }}
  {{- end }}
  {{- if pick $config "listeners" "advertised.listeners" }}
    {{- fail "external.enabled sets listeners and advertised.listeners; remove them from config" }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Fails if the chart would generate a Secret without seeing the installed one. Each rendering would then have new random
values, and applying them would lock out the running nodes and the clients.
*/}}
{{- define "millrace.checkSecrets" -}}
{{- if (include "millrace.installed" . | fromJson).isBlind }}
  {{- $missing := list }}
  {{- range include "millrace.generatedSecrets" . | fromJson }}
    {{- $missing = append $missing (printf "%s (keys: %s)" .value (join ", " .keys)) }}
  {{- end }}
  {{- if $missing }}
    {{- fail (printf "Helm cannot see the cluster, as with helm template or Argo CD, so the chart cannot keep generated Secrets; create your own Secrets, and name them in %s" (join ", " $missing)) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Fails for changes that an upgrade cannot bring into effect. `helm template` sees no installed objects. */}}
{{- define "millrace.checkChanges" -}}
{{- $name := include "millrace.name" . }}
{{- $controllers := toString (int .Values.controllers) }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "controllers" $controllers }}
{{- if ne $installed $controllers }}
  {{- fail (printf "controllers cannot change after the installation; set it to %s" $installed) }}
{{- end }}
{{- $stop := printf "kubectl --namespace %s delete statefulset %s" .Release.Namespace $name }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- if deepEqual .spec.selector.matchLabels (include "millrace.selector" $ | fromYaml) }}
  {{- if ne .metadata.name $name }}
    {{- fail (printf "fullnameOverride cannot change after the installation; set it to %s" .metadata.name) }}
  {{- end }}
  {{- $pod := .spec.template.spec }}
  {{- $variables := dict }}
  {{- range (first $pod.containers).env }}{{ if not (hasKey $variables .name) }}{{ $_ := set $variables .name . }}{{ end }}{{ end }}
  {{- if ne $variables.CLUSTER_ID.value (include "millrace.clusterId" $) }}
    {{- fail (printf "clusterId cannot change after the installation; set it to %s" $variables.CLUSTER_ID.value) }}
  {{- end }}
  {{- $oldSecret := lookup "v1" "Secret" $.Release.Namespace $variables.NODE_SECRET.valueFrom.secretKeyRef.name | dig "data" "secret" "" }}
  {{- $newSecret := lookup "v1" "Secret" $.Release.Namespace (include "millrace.nodeSecret" $) | dig "data" "secret" "" }}
  {{- $hadTls := false }}
  {{- range (first $pod.containers).volumeMounts }}
    {{- if and (eq .mountPath "/etc/millrace/tls") (not (toJson $.Values.extraVolumeMounts | contains "\"/etc/millrace/tls\"")) }}{{ $hadTls = true }}{{ end }}
  {{- end }}
  {{- if or (eq $hadTls (empty $.Values.tls.secretName)) (and $oldSecret (ne $oldSecret $newSecret)) }}
    {{- fail (printf "all nodes must change TLS or the node secret at the same time; stop the nodes with this command, which keeps the volumes, and then upgrade again: %s --cascade=foreground" $stop) }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
