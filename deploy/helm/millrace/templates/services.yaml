{{- $gateways := include "millrace.gatewayPorts" . | fromYaml }}
# The address from which clients bootstrap.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  selector: {{- include "millrace.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092}
    {{- range $name, $port := $gateways }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
  {{- if hasKey $gateways "http-gateway" }}
  # A REST consumer lives in the gateway that created it.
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
