{{- if (.Values.external).enabled }}
{{- $external := .Values.external }}
{{- $type := $external.type | default "NodePort" }}
{{- range $index := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "millrace.name" $) $index }}
---
# A client must reach each broker by itself, also one that leads some partitions while it catches up on others.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-ext
  {{- include "millrace.metadata" $ | nindent 2 }}
  annotations: {{ $external.annotations | default dict | toJson | replace "{index}" (toString $index) }}
spec:
  type: {{ $type }}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: external
      port: 9094
      {{- if eq $type "NodePort" }}
      nodePort: {{ add ($external.firstNodePort | default 31090) $index }}
      {{- end }}
{{- end }}
{{- end }}
