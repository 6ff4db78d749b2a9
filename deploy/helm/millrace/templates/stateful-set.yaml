{{- $name := include "millrace.name" . }}
{{- $derivedId := printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | printf "%.21sA" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "millrace.metadata" . | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # No pod is ready until a majority of the controllers runs. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "millrace.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "millrace.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        checksum/config: {{ include (print .Template.BasePath "/config.yaml") . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{ toJson .Values.podSecurityContext }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      topologySpreadConstraints: {{ toJson .Values.topologySpreadConstraints }}
      affinity:
        {{- with .Values.affinity }}{{ toYaml . | nindent 8 }}{{ else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "millrace.selector" . | nindent 20 }}
        {{- end }}
      containers:
        - name: millrace
          {{- with .Values.image }}
          image: "{{ required "set image.repository to where you have pushed the image" .repository }}:{{ .tag | default $.Chart.AppVersion }}"
          imagePullPolicy: {{ .pullPolicy }}
          {{- end }}
          command:
            - sh
            - -c
            - |
              export POD_INDEX="${POD_NAME##*-}" POD_ROLES=broker POD_LISTENERS=CLIENT://:9092,INTERNAL://:9091
              if [ "$POD_INDEX" -lt {{ .Values.controllers }} ]; then
                POD_ROLES=broker,controller POD_LISTENERS=$POD_LISTENERS,CONTROLLER://:9093
              fi
              # These variables of the image would replace lines of the file.
              unset MILLRACE_DEFAULT_LOG_DIRS MILLRACE_DEFAULT_MILLRACE_HTTP_LISTENER
              exec millrace start /etc/millrace/config/server.properties
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: CLUSTER_ID
              value: {{ .Values.clusterId | default $derivedId | quote }}
            - name: NODE_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ .Values.nodeSecretName | default (print $name "-nodes") }}
                  key: secret
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: internal, containerPort: 9091}
            - {name: client, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: http, containerPort: 9644}
            {{- range $gateway, $port := include "millrace.gatewayPorts" . | fromYaml }}
            - {name: {{ $gateway }}, containerPort: {{ $port }}}
            {{- end }}
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 2
            failureThreshold: {{ div .Values.startupSeconds 2 }}
          livenessProbe:
            httpGet: {path: /live, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # Updates and evictions go on only when the replicas of the last pod have caught up.
            httpGet: {path: "/ready?in-sync", port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/millrace/config, readOnly: true}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/millrace/tls, readOnly: true}
            {{- end }}
            {{- if .Values.tiers.secretName }}
            - {name: store, mountPath: /etc/millrace/store, readOnly: true}
            {{- end }}
            {{- if .Values.encryption.secretName }}
            - {name: encryption, mountPath: /etc/millrace/encryption, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ . }}
        {{- end }}
        {{- with .Values.tiers.secretName }}
        - name: store
          secret:
            secretName: {{ . }}
        {{- end }}
        {{- with .Values.encryption.secretName }}
        - name: encryption
          secret:
            secretName: {{ . }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
