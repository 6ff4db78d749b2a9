{{/*
What Helm finds in Kubernetes, as JSON: the `data` of the release's ConfigMap, and `isBlind` for `helm template`, which finds nothing.
Each namespace has kube-root-ca.crt. Only a user who is about to create the namespace is asked to read outside it.
The answer is kept in the root, since each look-up is a request.
*/}}
{{- define "millrace.installed" -}}
{{- if not (hasKey . "installed") }}
  {{- $own := lookup "v1" "ConfigMap" .Release.Namespace (include "millrace.name" .) }}
  {{- $seen := $own }}
  {{- if not $seen }}{{ $seen = lookup "v1" "ConfigMap" .Release.Namespace "kube-root-ca.crt" }}{{ end }}
  {{- if not $seen }}{{ $seen = lookup "v1" "Namespace" "" "default" }}{{ end }}
  {{- $_ := set . "installed" (dict "data" (dig "data" dict $own) "isBlind" (empty $seen)) }}
{{- end }}
{{- toJson .installed }}
{{- end }}

{{/* The protocols by listener that `tls` and `config` give, as JSON. Takes the root, and whether auth is on. */}}
{{- define "millrace.protocols" -}}
{{- $values := (first .).Values }}
{{- $base := empty $values.tls.secretName | ternary "PLAINTEXT" "SSL" }}
{{- $protocols := dict "CLIENT" $base "INTERNAL" $base "CONTROLLER" $base }}
{{- if last . }}{{ $_ := set $protocols "CLIENT" (print "SASL_" $base) }}{{ end }}
{{- range get ($values.config | default dict) "listener.security.protocol.map" | nospace | upper | splitList "," | compact }}
  {{- $_ := set $protocols (splitList ":" . | first) (splitList ":" . | last) }}
{{- end }}
{{- if ($values.external).enabled }}{{ $_ := merge $protocols (dict "EXTERNAL" $protocols.CLIENT) }}{{ end }}
{{- toJson $protocols }}
{{- end }}

{{/* Empty unless the nodes have a listener: a map of protocols may name others too. Takes the root and the listener. */}}
{{- define "millrace.listens" -}}
{{- $values := (first .).Values }}
{{- $usual := print "CLIENT:,INTERNAL:,CONTROLLER:" (empty ($values.external).enabled | ternary "" ",EXTERNAL:") }}
{{- $listeners := get ($values.config | default dict) "listeners" | default $usual | replace "${env:POD_LISTENERS}" $usual }}
{{- if print "," $listeners | nospace | upper | contains (printf ",%s:" (last .)) }}true{{ end }}
{{- end }}

{{/* Empty unless a listener demands SASL or a certificate. Takes the root, the listener and its protocol. */}}
{{- define "millrace.demandsLogin" -}}
{{- $values := (first .).Values }}
{{- $listener := index . 1 }}
{{- $config := $values.config | default dict }}
{{- $certificate := get $config "ssl.client.auth" }}
{{- if $values.tls.secretName }}
  {{- $certificate = list "CLIENT" "EXTERNAL" | has $listener | ternary $values.tls.clientAuth ($certificate | default "required") }}
{{- end }}
{{- $certificate = get $config (printf "listener.name.%s.ssl.client.auth" (lower $listener)) | default $certificate }}
{{- if or (hasPrefix "SASL_" (last .)) (and (eq (last .) "SSL") (eq (toString $certificate | trim | lower) "required")) }}true{{ end }}
{{- end }}

{{/* Empty unless `config` or tls.clientAuth gives a listener for clients a login. */}}
{{- define "millrace.ownLogins" -}}
{{- range $listener, $protocol := omit (include "millrace.protocols" (list . false) | fromJson) "INTERNAL" "CONTROLLER" }}
  {{- if include "millrace.listens" (list $ $listener) }}{{ include "millrace.demandsLogin" (list $ $listener $protocol) }}{{ end }}
{{- end }}
{{- end }}

{{/*
Empty unless auth is on. `auto` turns auth on for a new cluster, and leaves an installed release as it is.
`helm template` cannot tell these two apart. It fails, since `true` would lock out the clients of an open release, and
`false` would open a secured one.
*/}}
{{- define "millrace.auth" -}}
{{- if not (hasKey . "hasAuth") }}
  {{- $isOn := (.Values.auth).enabled }}
  {{- if not (kindIs "bool" $isOn) }}
    {{- $installed := include "millrace.installed" . | fromJson }}
    {{- if $installed.isBlind }}
      {{- fail "Helm cannot see the cluster, as with helm template or Argo CD, so the chart cannot tell whether clients must log in; set auth.enabled=true with your own Secrets in nodeSecretName, auth.secretName and monitoring.tokenSecretName, or auth.enabled=false with nodeSecretName if the cluster has no logins or sets them up in config" }}
    {{- else if hasKey $installed.data "auth" }}
      {{- $isOn = eq $installed.data.auth "true" }}
    {{- else }}
      {{- range until (int .Values.replicas) }}
        {{- $claim := printf "data-%s-%d" (include "millrace.name" $) . }}
        {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
          {{- fail (printf "the PersistentVolumeClaim %s is left from an earlier release; set auth.enabled to true if that release required logins, or else to false" $claim) }}
        {{- end }}
      {{- end }}
      {{- $isOn = not (or (include "millrace.ownLogins" .) (.Values.external).allowAnonymous) }}
    {{- end }}
  {{- end }}
  {{- $_ := set . "hasAuth" $isOn }}
{{- end }}
{{- if .hasAuth }}true{{ end }}
{{- end }}

{{/*
Empty unless the metrics and further listeners may stay open beside logins of `config`. That is so for a release that had
such logins before the chart closed these ports: closing them now would lock its users out.
*/}}
{{- define "millrace.keepsOpenPorts" -}}
{{- if and (include "millrace.ownLogins" .) (not (include "millrace.auth" .)) }}
  {{- $installed := include "millrace.installed" . | fromJson }}
  {{- if and $installed.data (ne (get $installed.data "keepsOpenPorts") "false") }}true{{ end }}
{{- end }}
{{- end }}

{{/*
How the listeners are secured, as YAML: `protocols` by listener, `hasAuthorizer`, the listeners that the chart has `closed`, and
those that stay `open`. Logins may also come from `config`. Either way the nodes' listeners then demand one. Nodes log in with
their secret whatever the protocol is, so that change needs no pause.
*/}}
{{- define "millrace.security" -}}
{{- $auth := include "millrace.auth" . }}
{{- $protocols := include "millrace.protocols" (list . $auth) | fromJson }}
{{- $hasAuthorizer := or $auth (get (.Values.config | default dict) "authorizer.class.name") | empty | not }}
{{- $open := list }}
{{- range $listener, $protocol := $protocols }}
  {{- if and (include "millrace.listens" (list $ $listener)) (not (include "millrace.demandsLogin" (list $ $listener $protocol))) }}
    {{- $open = append $open $listener }}
  {{- end }}
{{- end }}
{{- $bypassesLogins := and (include "millrace.ownLogins" .) (or (has "INTERNAL" $open) (has "CONTROLLER" $open)) }}
{{- $closed := list }}
{{- if or $hasAuthorizer $bypassesLogins (values $protocols | join "," | contains "SASL_") }}
  {{- range list "INTERNAL" "CONTROLLER" }}
    {{- if not (get $protocols . | hasPrefix "SASL_") }}
      {{- $_ := set $protocols . (print "SASL_" (get $protocols .)) }}
      {{- $closed = append $closed . }}
      {{- $open = without $open . }}
    {{- end }}
  {{- end }}
{{- end }}
{{- dict "protocols" $protocols "hasAuthorizer" $hasAuthorizer "closed" $closed "open" $open | toYaml }}
{{- end }}
