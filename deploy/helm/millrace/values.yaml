image:
  # Required: where you have pushed the image of the Dockerfile.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  # As sha256:..., to pin the image.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The name of the objects, and so of the hosts. The default is the release's name. It cannot change after the installation.
fullnameOverride: ""

# Brokers. An upgrade that lowers this number fails until the last pods are drained.
replicas: 3
# The first pods are controllers too. This number cannot change after the installation.
controllers: 3
# The default is derived from the namespace and the release's name.
clusterId: ""
clusterDomain: cluster.local

# Lines of server.properties, for instance `log.retention.hours: 72`. They replace those of the chart.
# `${env:NAME}` reads a variable of extraEnv, and `${dir:FOLDER:FILE}` a file of extraVolumes.
config: {}

# Topics that each installation and upgrade creates or changes. A topic that leaves this list stays as it is.
#   - {name: orders, partitions: 6, replicationFactor: 3, config: {retention.ms: 86400000}}
topics: []

storage:
  # Kubernetes refuses another size in an upgrade. Enlarge the claim of each pod instead.
  size: 20Gi
  # The default is the cluster's default class.
  className: ""
  # Of the claims. Like size and class, they are fixed at the installation.
  annotations: {}

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns TLS on for clients and between nodes.
  secretName: ""
  # An entry of that Secret with both key and chain, such as cert-manager's tls-combined.pem.
  # With it, nodes take a renewed certificate without a restart.
  combinedFile: ""
  # Whether clients need a certificate: none, requested or required.
  clientAuth: none

auth:
  # Every port demands a login, clients by SCRAM-SHA-512, and only what an ACL allows is allowed. The user admin may do all.
  # `auto` is true for a new cluster that has no logins from `config` or tls.clientAuth, and leaves an installed release as it is.
  # `helm template` cannot tell these apart, and needs true or false.
  enabled: auto
  # The names of further users. A user that leaves this list is deleted.
  users: []
  # A Secret with the password of each user, also of admin, under the user's name. A changed password holds after the
  # next upgrade. By default the chart makes the Secret NAME-users with random passwords, and keeps them.
  secretName: ""
  # Further principals that may do all, as User:alice.
  superUsers: []
  # A rule has one of topic, group, transactionalId and `cluster: true`. It may have `prefixed: true` and `deny: true`.
  # A rule that leaves this list is removed.
  #   - {user: shop, topic: orders, operations: [Read, Write]}
  acls: []

# Access from outside Kubernetes, with the TLS and the logins of the other clients.
external:
  # Gives each broker a Service for Kafka's clients.
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The host that brokers tell clients, in which {index} is the pod's number. The default is the address of the pod's machine.
  host: ""
  # With NodePort, pod 0 has this port, pod 1 the next, and so on. A load balancer has port 9094.
  firstNodePort: 31090
  # Of these Services. {index} is replaced here too.
  annotations: {}
  # NodePort or LoadBalancer gives the gateways one Service for the outside.
  gatewaysType: ""
  gatewaysAnnotations: {}
  # Allows all this without logins, and an open listener of `config` beside one with logins. `auto` then gives a new cluster none.
  allowAnonymous: false

# The web console, at port 8092 of the Service NAME-console. With logins and without TLS, only `kubectl port-forward` to a pod reaches it.
console:
  enabled: false
  allowChanges: false
  # Host names besides those of the Service, such as that of an ingress.
  allowedHosts: []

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
  # The schema registry, at port 8081. The allowed origins and hosts of `http` hold for it too.
  schemas:
    enabled: false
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

# Processes of `millrace mirror run`, which copy topics of other clusters into this one. By the name of the mirror:
#   old:
#     config: {source.bootstrap.servers: "kafka-1:9092", topics: "orders|billing-.*"}
#     # A Secret that is mounted at /etc/millrace/source. `${dir:/etc/millrace/source:ENTRY}` in `config` reads an entry.
#     secretName: ""
#     replicas: 1
#     resources: {}
mirrors: {}

# Objects for the Prometheus Operator.
monitoring:
  podMonitor: false
  # Millrace's alerts as a PrometheusRule. They cover all clusters of one Prometheus, so turn them on in one release.
  alerts: false
  # The labels by which your Prometheus selects both.
  labels: {}
  # A Secret whose entry `token` guards the metrics of nodes and mirrors. With logins, the chart by default makes NAME-metrics.
  tokenSecretName: ""

# Lets only this release's pods reach the ports of the nodes. The ports of `external` stay open to all.
networkPolicy:
  enabled: false
  # Who may reach the clients' port, the gateways and the console, as in `from` of a NetworkPolicy. The default is this namespace.
  clients: []
  # The same for the metrics.
  monitoring: []

# One job refuses to remove brokers with replicas. Another applies topics, users, ACLs and the settings of the whole cluster.
jobs:
  enabled: true
  # How long the second one tries. Helm's --timeout must be longer.
  timeoutSeconds: 240
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {cpu: 1, memory: 512Mi}
  podAnnotations: {}
  podLabels: {}

# The numbers of pods that run without their node from their next start on, for commands on a stopped node's files.
maintenance: []

# A Secret whose entry `secret` lets nodes log in at each other. By default the chart makes one and keeps it.
# Name your own if you deploy the output of `helm template`, which would make a new one each time.
nodeSecretName: ""

# A pod is ready when its replicas have caught up. An update then waits this long, if Kubernetes obeys
# that for parallel pods; older releases do not.
minReadySeconds: 10
# How long a pod may take to recover its logs.
startupSeconds: 1800
# A broker that is told to stop serves on while a partition needs it, until 30 seconds before the end of this time.
terminationGracePeriodSeconds: 300
maxUnavailable: 1

# A node divides `limits.memory` among its budgets, and without a limit the memory of its whole machine. So in production set
# the limit and the request to one value, such as 4Gi. Kubernetes evicts a pod above its request first, whatever the disruption budget.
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
# Added to a read-only root, no capabilities and no escalation.
containerSecurityContext: {}

# By default the pods prefer different machines.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
podAnnotations: {}
podLabels: {}
serviceAccountName: ""
# Of the Service from which clients bootstrap.
serviceAnnotations: {}
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
dnsConfig: {}
hostAliases: []
initContainers: []
sidecars: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
