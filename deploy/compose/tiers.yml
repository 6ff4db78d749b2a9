# Gives the brokers of docker-compose.yml SeaweedFS as their store for tiered topics:
#
#   docker compose -f docker-compose.yml -f deploy/compose/tiers.yml up --build --wait
#
# The store has one copy of its data and publishes no port. It is an example, not a place for records that matter.

x-broker: &broker
  depends_on:
    store: {condition: service_healthy}
  environment:
    KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE: "true"
    KAFKA_MILLRACE_REMOTE_URL: s3://millrace/tiers
    KAFKA_MILLRACE_REMOTE_OPTION_ENDPOINT: http://store:8333
    # Two underscores stand for one in the name of a property.
    KAFKA_MILLRACE_REMOTE_OPTION_ACCESS__KEY__ID: millrace
    KAFKA_MILLRACE_REMOTE_OPTION_SECRET__ACCESS__KEY: ${STORE_SECRET:-only-an-example}

services:
  store:
    image: chrislusf/seaweedfs:4.18
    restart: unless-stopped
    entrypoint: [weed]
    command:
      - server
      - -s3
      - -dir=/data
      - -ip=127.0.0.1
      - -ip.bind=127.0.0.1
      # Only S3, which asks for keys, is open to other containers.
      - -s3.ip.bind=0.0.0.0
      - -master.telemetry=false
      - -master.volumeSizeLimitMB=1024
      - -volume.max=100
    environment:
      AWS_ACCESS_KEY_ID: millrace
      AWS_SECRET_ACCESS_KEY: ${STORE_SECRET:-only-an-example}
    healthcheck:
      # The check also creates the bucket.
      test:
        - CMD-SHELL
        - >-
          printf 's3.bucket.create -name millrace\ns3.bucket.list\n' | weed shell -master=127.0.0.1:9333 | grep 'millrace.*size'
      interval: 1m
      timeout: 20s
      start_period: 1m
      start_interval: 1s
    volumes: ["store:/data"]
  broker-1: *broker
  broker-2: *broker
  broker-3: *broker

volumes:
  store:
