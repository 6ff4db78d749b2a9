{{- $gateways := include "millrace.gatewayPorts" . | fromYaml }}
# The address from which clients bootstrap.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
  {{- with .Values.serviceAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  selector: {{- include "millrace.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092}
    {{- range $name, $port := $gateways }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
  {{- if hasKey $gateways "http-gateway" }}
  # A REST consumer exists only in the gateway that created it.
  sessionAffinity: ClientIP
  {{- end }}
---
# A name for each pod. Nodes must find each other before they can be ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}-nodes
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "millrace.selector" . | nindent 4 }}
  ports:
    - {name: internal, port: 9091}
    - {name: client, port: 9092}
    - {name: controller, port: 9093}
    - {name: http, port: 9644}
{{- with include "millrace.consoleService" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ . }}
  {{- include "millrace.metadata" $ | nindent 2 }}
spec:
  selector: {{- include "millrace.selector" $ | nindent 4 }}
  # A console session exists only in the broker that created it.
  sessionAffinity: ClientIP
  ports:
    - {name: console, port: 8092}
{{- end }}
{{- if and $gateways (.Values.external).gatewaysType }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}-gateways
  {{- include "millrace.metadata" . | nindent 2 }}
  annotations: {{ .Values.external.gatewaysAnnotations | default dict | toJson }}
spec:
  type: {{ .Values.external.gatewaysType }}
  selector: {{- include "millrace.selector" . | nindent 4 }}
  {{- /* Amazon's controller refuses a load balancer with session affinity. */}}
  sessionAffinity: {{ .Values.external.gatewaysSessionAffinity | default (eq .Values.external.gatewaysType "LoadBalancer" | ternary "None" "ClientIP") }}
  ports:
    {{- range $name, $port := $gateways }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
{{- end }}
