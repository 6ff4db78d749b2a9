#!/usr/bin/env bash
# Strimzi's liveness probe: the node answers, even if it still recovers its logs or has no controller.
# Prints the HTTP status of /v1/ready.
set -euo pipefail
exec 3<>"/dev/tcp/127.0.0.1/${MILLRACE_PROBE_PORT:-8080}"
printf 'GET /v1/ready/ HTTP/1.0\r\n\r\n' >&3
read -r -t 30 _ status _ <&3
echo "$status"
