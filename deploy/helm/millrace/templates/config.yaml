{{- include "millrace.checkValues" . }}
{{- include "millrace.checkSecrets" . }}
{{- include "millrace.checkChanges" . }}
{{- include "millrace.checkRestarts" . }}
{{- include "millrace.warnings" . | replace "\n" "\n# " }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "millrace.name" . }}
  {{- include "millrace.metadata" . | nindent 2 }}
data:
  controllers: {{ int .Values.controllers | quote }}
  replicas: {{ int .Values.replicas | quote }}
  auth: {{ include "millrace.auth" . | default "false" | quote }}
  keepsOpenPorts: {{ include "millrace.keepsOpenPorts" . | default "false" | quote }}
  maintenance: {{ join " " .Values.maintenance | quote }}
  wanted: {{ include "millrace.wanted" . | quote }}
  server.properties: |
    {{- include "millrace.serverProperties" . | trimPrefix "\n" | nindent 4 }}
  client.properties: |
    {{- include "millrace.clientProperties" . | nindent 4 }}
  test.properties: |
    {{- include "millrace.testProperties" . | nindent 4 }}
