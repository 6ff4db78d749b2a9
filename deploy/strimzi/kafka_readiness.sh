#!/usr/bin/env bash
# Strimzi's readiness probe. A broker is ready once it serves clients (204). A node that is only a
# controller has no broker state (404), and is ready once it listens.
set -euo pipefail
status=$("${BASH_SOURCE[0]%/*}/kafka_liveness.sh")
if [[ $status != 204 && $status != 404 ]]; then
  echo "the broker recovers its logs or waits for a controller; see the log of its pod" >&2
  exit 1
fi
