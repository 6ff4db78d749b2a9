# The manual explains the rules for these values in docs/reference/chart.md.

image:
  # Required. The repository to which you pushed the Millrace image.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  # Pins the image, for example sha256:4f1c...
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The prefix of all object names and host names. The default is the release name. You cannot change it after installation.
fullnameOverride: ""

# The number of brokers. Before you lower this number, drain the last brokers, or the upgrade fails.
replicas: 3
# How many of the first pods are also controllers. You cannot change this number after installation.
controllers: 3
# The default is derived from the namespace and the release name.
clusterId: ""
clusterDomain: cluster.local

# Settings for server.properties, for example `log.retention.hours: 72`. They override the chart's own settings.
# In a value, `${env:NAME}` reads a variable from extraEnv, and `${dir:FOLDER:FILE}` reads a file from extraVolumes.
config: {}

# Topics to create or update at each installation and upgrade. Removing a topic from this list does not delete the topic.
#   - {name: orders, partitions: 6, replicationFactor: 3, config: {retention.ms: 86400000}}
topics: []

# The volume of each pod. Kubernetes refuses an upgrade that changes these values.
storage:
  # To get more space later, enlarge the PersistentVolumeClaim of each pod.
  size: 20Gi
  # If empty, Kubernetes uses its default storage class.
  className: ""
  # Annotations for the PersistentVolumeClaims.
  annotations: {}

tls:
  # A Secret with the keys tls.crt, tls.key and ca.crt. Setting it enables TLS for clients and between nodes.
  secretName: ""
  # A key of that Secret that holds both the private key and the certificate chain, such as cert-manager's tls-combined.pem.
  # If you set it, the nodes load a renewed certificate without a restart.
  combinedFile: ""
  # Whether clients need a certificate: none, requested or required.
  clientAuth: none

auth:
  # true: every port requires a login. Clients log in with SCRAM-SHA-512 and need ACLs. The user admin has all permissions.
  # false: the chart sets up no logins.
  # auto: true for a new cluster, unless `config` or tls.clientAuth sets up logins. An upgrade keeps what the release has.
  # `helm template` and tools such as Argo CD cannot see the cluster, so they need true or false.
  enabled: auto
  # Users to create in addition to admin. Removing a user from this list deletes the user.
  users: []
  # A Secret with one key for each user, including admin. The value is the password. A new password takes effect at the next upgrade.
  # If empty, the chart creates the Secret NAME-users with random passwords, and keeps them across upgrades.
  # `helm template` and tools such as Argo CD need this value if there are users.
  secretName: ""
  # More principals that have all permissions, for example User:alice.
  superUsers: []
  # Each ACL has one resource: topic, group, transactionalId or `cluster: true`. `prefixed: true` and `deny: true` are optional.
  # Removing an ACL from this list deletes the ACL.
  #   - {user: shop, topic: orders, operations: [Read, Write]}
  acls: []

# Access from outside Kubernetes. These clients use the same TLS and logins as clients inside.
external:
  # Creates one Service for each broker, for Kafka clients.
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The host name that brokers advertise. {index} is replaced by the pod's number. The default is the IP address of the pod's machine.
  host: ""
  # With NodePort, pod 0 uses this port, pod 1 uses the next port, and so on. With LoadBalancer, the port is 9094.
  firstNodePort: 31090
  # Annotations for the brokers' Services. {index} is replaced here too.
  annotations: {}
  # Set NodePort or LoadBalancer to create the Service NAME-gateways, which exposes HTTP, MQTT and the schema registry.
  gatewaysType: ""
  # The sessionAffinity of that Service: ClientIP or None. The default is ClientIP for NodePort, and None for LoadBalancer,
  # because Amazon EKS refuses a load balancer with ClientIP. REST consumers need affinity: they must always reach the same pod.
  gatewaysSessionAffinity: ""
  gatewaysAnnotations: {}
  # Allows external access without a login. Also allows `config` to have both listeners with logins and listeners without.
  # If true, auth.enabled=auto means false for a new cluster.
  allowAnonymous: false

# The web console, on port 8092 of the Service NAME-console.
# If the cluster has logins but no TLS, there is no Service: use `kubectl port-forward` to a pod.
console:
  enabled: false
  allowChanges: false
  # More host names that browsers may use, such as the host of an ingress. The names of the Service are always allowed.
  allowedHosts: []

# The gateways run in every pod, and are reached through the same Service as the brokers.
# They accept the logins of the listener CLIENT. If tls.secretName is set, they use TLS with the same certificate.
gateways:
  # The HTTP gateway, on port 8082.
  http:
    enabled: false
    # The web sites whose pages may call the gateway (CORS), for example https://app.example.
    allowedOrigins: []
    # For a cluster without logins: more host names that callers may use, such as the host of an ingress.
    allowedHosts: []
  # The schema registry, on port 8081. It also uses allowedOrigins and allowedHosts of `http`.
  schemas:
    enabled: false
  # The MQTT gateway, on port 1883, or 8883 with TLS.
  mqtt:
    enabled: false
    # Each route is MQTT_FILTER:KAFKA_TOPIC. A message takes the first route that matches.
    routes: ["#:mqtt"]

# The object store for tiered storage.
tiers:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. You cannot remove the URL after a topic is tiered.
  url: ""
  # Options that are not secret, for example `region: eu-west-1` or `endpoint: http://store:8333`.
  options: {}
  # A Secret with the secret options. After you change the Secret, run `kubectl rollout restart`.
  secretName: ""
  # The keys to read from that Secret. Use service_account_key for Google Cloud Storage, and account_key for Azure.
  secretEntries: [access_key_id, secret_access_key]
  # keys or machine. With `machine`, the pods use the cloud identity of serviceAccountName, and need no Secret.
  credentials: keys

encryption:
  # A Secret whose key `keys` holds the master keys, one ID=BASE64 on each line. Setting it enables encryption at rest.
  # The nodes load changes without a restart. Keep a copy outside Kubernetes: without the keys, all records are lost.
  secretName: ""

# Mirrors copy topics from other clusters into this cluster. Each entry is a Deployment that runs `millrace mirror run`.
#   old:
#     config: {source.bootstrap.servers: "kafka-1:9092", topics: "orders|billing-.*"}
#     # A Secret to mount at /etc/millrace/source. In `config`, `${dir:/etc/millrace/source:KEY}` reads one of its keys.
#     secretName: ""
#     replicas: 1
#     resources: {}
mirrors: {}

monitoring:
  # Creates a PodMonitor for the Prometheus Operator.
  podMonitor: false
  # Creates a PrometheusRule with Millrace's alerts. The alerts cover all clusters that a Prometheus scrapes, so enable them in only one release.
  alerts: false
  # The labels that your Prometheus uses to select the PodMonitor and the PrometheusRule.
  labels: {}
  # A Secret whose key `token` is the bearer token for the metrics of nodes and mirrors.
  # If empty and the cluster has logins, the chart creates the Secret NAME-metrics.
  # `helm template` and tools such as Argo CD need this value if the cluster has logins.
  tokenSecretName: ""

# A NetworkPolicy that lets only the pods of this release reach the replication and controller ports.
# The ports of `external` stay open to all addresses.
networkPolicy:
  enabled: false
  # Who may reach the client port, the gateways and the console, in the format of a NetworkPolicy's `from`. The default is this namespace.
  clients: []
  # Who may reach the metrics. The default is this namespace.
  monitoring: []

# Two jobs run as Helm hooks. The job NAME-scale-down stops an upgrade that would remove a broker that still has replicas.
# The job NAME-apply applies topics, users, ACLs and cluster-wide settings.
jobs:
  enabled: true
  # How long NAME-apply keeps trying. Helm's --timeout must be longer.
  timeoutSeconds: 240
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {cpu: 1, memory: 512Mi}
  podAnnotations: {}
  podLabels: {}

# Pod numbers, for example [0, 1]. After their next restart, these pods run without starting Millrace.
# Use this to run commands on the files of a stopped node.
maintenance: []

# `helm upgrade` fails if it would restart a ready pod while another pod is not ready.
# To upgrade anyway, list the numbers of the pods that are not ready, for example [0]. The cluster may then stop accepting writes.
ignoreUnreadyPods: []

# A Secret whose key `secret` is the node secret, which the nodes use to authenticate each other.
# If empty, the chart creates the Secret NAME-nodes and keeps it across upgrades.
# `helm template` and tools such as Argo CD need this value.
nodeSecretName: ""

# How long a rolling update waits after a pod is ready. A pod is ready when its replicas have caught up.
# Older Kubernetes versions ignore this value for StatefulSets with parallel pod management.
minReadySeconds: 10
# How long a starting pod may take to recover its logs.
startupSeconds: 1800
# A terminating broker keeps serving while a partition needs the broker to meet min.insync.replicas.
# The broker stops in any case 30 seconds before this period ends.
terminationGracePeriodSeconds: 300
# How many pods the PodDisruptionBudget allows to be unavailable.
maxUnavailable: 1

# In production, set the memory request and the memory limit to the same value, such as 4Gi.
# A node sizes its memory budgets from limits.memory. Without a limit, the node uses the memory of the whole machine for this.
# When memory is short, Kubernetes first evicts pods that exceed their request, and ignores the PodDisruptionBudget.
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
# Merged into the defaults: a read-only root file system, no capabilities and no privilege escalation.
containerSecurityContext: {}

# If empty, the pods prefer to run on different machines.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
podAnnotations: {}
podLabels: {}
serviceAccountName: ""
# Annotations for the bootstrap Service.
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
