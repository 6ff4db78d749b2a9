{{- if (.Values.networkPolicy).enabled }}
{{- $namespace := list (dict "podSelector" dict) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "millrace.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "millrace.selector" . | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "millrace.commandSelector" . | nindent 14 }}
    - from: {{ .Values.networkPolicy.clients | default $namespace | toJson }}
      ports:
        - port: 9092
        {{- range include "millrace.gatewayPorts" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
        {{- if include "millrace.consoleService" . }}
        - port: 8092
        {{- end }}
    - from: {{ .Values.networkPolicy.monitoring | default $namespace | toJson }}
      ports:
        - port: 9644
    {{- if (.Values.external).enabled }}
    - ports:
        - port: 9094
    {{- end }}
    {{- if (.Values.external).gatewaysType }}
    {{- range include "millrace.gatewayPorts" . | fromYaml }}
    - ports:
        - port: {{ . }}
    {{- end }}
    {{- end }}
{{- end }}
