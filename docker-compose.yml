# Three brokers, each also a controller: `docker compose up --build --wait`, then bootstrap with
# localhost:19092, localhost:19093 or localhost:19094 from this machine. The web console is at
# http://localhost:18080. deploy/compose/gateways.yml adds HTTP, MQTT and the schema registry.

x-broker: &broker
  image: millrace
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: ["CMD", "/usr/local/bin/millrace", "health"]
    interval: 5s
    timeout: 3s
    retries: 5
    start_period: 20s
    start_interval: 200ms

x-environment: &environment
  CLUSTER_ID: MillraceComposeCluster
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker-1:9093,2@broker-2:9093,3@broker-3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 2
  KAFKA_LOG_DIRS: /data

services:
  broker-1:
    <<: *broker
    build:
      context: .
      args:
        BIN: ${BIN:-source}
        MILLRACE_COMMIT: ${MILLRACE_COMMIT:-}
        RUNTIME: ${RUNTIME:-minimal}
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:19092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:9092,HOST://localhost:19092
      # The console has no login here, so its port is published on loopback only. It is a client of
      # INTERNAL, because the addresses of HOST do not work inside a container.
      KAFKA_MILLRACE_CONSOLE_LISTENER: http://:18080
      KAFKA_MILLRACE_CONSOLE_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_MILLRACE_CONSOLE_ALLOW_CHANGES: "true"
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:18080:18080"]
    volumes: ["broker-1:/data"]
  broker-2:
    <<: *broker
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:19093
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:9092,HOST://localhost:19093
    ports: ["127.0.0.1:19093:19093"]
    volumes: ["broker-2:/data"]
  broker-3:
    <<: *broker
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:19094
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:9092,HOST://localhost:19094
    ports: ["127.0.0.1:19094:19094"]
    volumes: ["broker-3:/data"]

volumes:
  broker-1:
  broker-2:
  broker-3:
