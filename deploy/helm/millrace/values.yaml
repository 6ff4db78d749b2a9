image:
  # Required: where you have pushed the image of the Dockerfile.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The name of the objects, and so of the hosts. The default is the release's name. It cannot change after the installation.
fullnameOverride: ""

# Brokers. Before you lower this number, move the partitions away from the last pods.
replicas: 3
# The first pods are controllers too. This number cannot change after the installation.
controllers: 3
# The default is derived from the namespace and the release's name.
clusterId: ""
clusterDomain: cluster.local

# Lines of server.properties, for instance `log.retention.hours: 72`. They replace those of the chart.
# `${env:NAME}` reads a variable of extraEnv, and `${dir:FOLDER:FILE}` a file of extraVolumes.
config: {}

storage:
  # Kubernetes refuses another size in an upgrade. Enlarge the claim of each pod instead.
  size: 20Gi
  # The default is the cluster's default class.
  className: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns TLS on for clients and between nodes.
  secretName: ""
  # An entry of that Secret with both key and chain, such as cert-manager's tls-combined.pem.
  # With it, nodes take a renewed certificate without a restart.
  combinedFile: ""
  # Whether clients need a certificate: none, requested or required.
  clientAuth: none

# Gateways in each pod, behind the service of the clients. They offer the logins of the listener CLIENT.
# With tls.secretName they serve TLS with the same certificate.
gateways:
  # Port 8082.
  http:
    enabled: false
    # The web sites whose pages may call the gateway, as https://app.example.
    allowedOrigins: []
    # Without logins: host names besides those of the service, such as that of an ingress.
    allowedHosts: []
  # Port 1883, or 8883 with TLS.
  mqtt:
    enabled: false
    # Each is FILTER:TOPIC. The first match wins.
    # For retained messages, name their topics in `config`, as millrace.gateway.mqtt.retained.topics.
    routes: ["#:mqtt"]

# The store of tiered topics.
tiers:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. It cannot be removed once a topic is tiered.
  url: ""
  # Options that are no secret, for instance `region: eu-west-1` or `endpoint: http://store:8333`.
  options: {}
  # A Secret whose entries are further options, and the names of those entries. Google's store takes
  # service_account_key, and Azure's account_key. Changed entries need `kubectl rollout restart`.
  secretName: ""
  secretEntries: [access_key_id, secret_access_key]
  # With `machine`, the pods use the identity that the cloud gives to serviceAccountName, and need no Secret.
  credentials: keys

encryption:
  # A Secret whose entry `keys` has lines ID=BASE64 of master keys. It turns encryption at rest on.
  # Nodes read a change without a restart. Keep a copy elsewhere: without the keys, all records are lost.
  secretName: ""

# A Secret whose entry `secret` lets nodes log in at each other. By default the chart makes one and keeps it.
# Name your own if you deploy the output of `helm template`, which would make a new one each time.
nodeSecretName: ""

# A pod is ready when its replicas have caught up. An update then waits this long, if Kubernetes obeys
# that for parallel pods; older releases do not.
minReadySeconds: 10
# How long a pod may take to recover its logs.
startupSeconds: 1800
terminationGracePeriodSeconds: 120
maxUnavailable: 1

resources:
  requests:
    cpu: 250m
    memory: 512Mi
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# By default the pods prefer different machines.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
podAnnotations: {}
podLabels: {}
serviceAccountName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
