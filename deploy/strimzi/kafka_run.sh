#!/usr/bin/env bash
# The command of Strimzi's Kafka pods: formats the volumes and starts a node from the files that the
# operator mounts. See docs/start/image.md.
set -euo pipefail
mounted=${BASH_SOURCE[0]%/*}/custom-config
server=$mounted/server.config
agent=$mounted/agent.config

fail() {
  echo "kafka_run.sh: $*" >&2
  exit 1
}

# The operator writes each property as NAME=VALUE on one line.
property() { sed -n "s/^$2=//p" "$1"; } # FILE NAME

overrides=()
http() { overrides+=(--override "millrace.http.$1=$2"); } # NAME VALUE

for file in server.config cluster.id metadata.version; do
  [[ -r $mounted/$file ]] || fail "$mounted/$file is missing; run this script in a pod of Strimzi"
done

# The operator restarts a node whose settings differ from server.config.
export MILLRACE_ENV_PROPERTIES=false

if [[ -e $agent ]]; then
  [[ -z $(property "$agent" tokenIssuer) ]] ||
    fail "$agent asks for tokens of service accounts, which nodes cannot use; choose mTLS for the cluster"
  secrets=strimzisecrets:$(property "$agent" namespace)
  own=$(property "$agent" sslKeyStoreSecretName)
  trusted=$(property "$agent" sslTrustStoreSecretName)
  if [[ -n $own ]]; then
    http agent.ssl.keystore.key "\${$secrets/$own:$own.key}"
    http agent.ssl.keystore.certificate.chain "\${$secrets/$own:$own.crt}"
  fi
  [[ -z $trusted ]] || http agent.ssl.truststore.certificates "\${$secrets/$trusted:*.crt}"
else
  # Before Strimzi 1.3 the agent always has the key and the authority of the control plane.
  for name in ssl.keystore.key ssl.keystore.certificate.chain ssl.truststore.certificates; do
    http "agent.$name" "$(property "$server" "listener.name.controlplane-9090.$name")"
  done
fi
http agent.listener "${MILLRACE_AGENT_LISTENER:-0.0.0.0:8443}"
http agent.probe.listener "127.0.0.1:${MILLRACE_PROBE_PORT:-8080}"

# With either type of metricsConfig, the operator opens this port for Prometheus.
reporter=$(property "$server" prometheus.metrics.reporter.listener.enable)
if [[ ${KAFKA_JMX_EXPORTER_ENABLED-} == true || $reporter == true ]]; then
  http listener "${MILLRACE_METRICS_LISTENER:-0.0.0.0:9404}"
fi

# On another volume a controller would begin without the cluster's metadata.
metadata=$(property "$server" metadata.log.dir)
IFS=, read -ra directories <<<"$(property "$server" log.dirs)"
for directory in "${directories[@]}"; do
  if [[ -n $metadata && ! -e $metadata/bootstrap.properties && -e $directory/bootstrap.properties ]]; then
    fail "the metadata log is in $directory, not in $metadata; give kraftMetadata back to that volume"
  fi
done

# A cluster id may begin with a dash.
millrace format --ignore-formatted --config "$server" --cluster-id="$(<"$mounted/cluster.id")" \
  --release-version="$(<"$mounted/metadata.version")"
exec millrace start "$server" "${overrides[@]}"
