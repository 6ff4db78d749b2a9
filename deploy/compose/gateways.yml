# Adds an HTTP gateway, a schema registry and an MQTT gateway to each broker of docker-compose.yml:
#
#   docker compose -f docker-compose.yml -f deploy/compose/gateways.yml up --build --wait
#
# Broker 1 publishes the ports 18082 (HTTP), 18081 (schema registry) and 11883 (MQTT). Broker 2 adds 100 to each port,
# and broker 3 adds 200. `millrace dev` uses other ports, so both clusters can run at the same time.
#
# The gateways need no login, so their ports are published on loopback only. These variables change the defaults:
#
#   GATEWAY_ADDRESS  the address on which the ports are published; with 0.0.0.0, the whole network can read and write
#   GATEWAY_HOSTS    more host names that callers of the HTTP gateway and the schema registry may use
#   GATEWAY_ORIGINS  the web sites whose pages may call the HTTP gateway and the registry, such as http://localhost:5173
#   MQTT_ROUTES      the Kafka topics for MQTT messages, as FILTER:TOPIC,FILTER:TOPIC
#   MQTT_RETAINED    the Kafka topics in which Kafka producers can set retained messages too; devices need no entry here

x-environment: &environment
  # The addresses of the listener HOST do not work inside a container.
  KAFKA_MILLRACE_GATEWAY_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_MILLRACE_GATEWAY_HTTP_LISTENER: http://:8082
  KAFKA_MILLRACE_GATEWAY_HTTP_ALLOWED_HOSTS: ${GATEWAY_HOSTS:-}
  KAFKA_MILLRACE_GATEWAY_HTTP_ALLOWED_ORIGINS: ${GATEWAY_ORIGINS:-}
  KAFKA_MILLRACE_GATEWAY_SCHEMAS_LISTENER: http://:8081
  KAFKA_MILLRACE_GATEWAY_MQTT_LISTENER: mqtt://:1883
  KAFKA_MILLRACE_GATEWAY_MQTT_ROUTES: "${MQTT_ROUTES:-#:mqtt}"
  KAFKA_MILLRACE_GATEWAY_MQTT_RETAINED_TOPICS: ${MQTT_RETAINED:-}

services:
  broker-1:
    environment: *environment
    ports:
      - "${GATEWAY_ADDRESS:-127.0.0.1}:18082:8082"
      - "${GATEWAY_ADDRESS:-127.0.0.1}:18081:8081"
      - "${GATEWAY_ADDRESS:-127.0.0.1}:11883:1883"
  broker-2:
    environment: *environment
    ports:
      - "${GATEWAY_ADDRESS:-127.0.0.1}:18182:8082"
      - "${GATEWAY_ADDRESS:-127.0.0.1}:18181:8081"
      - "${GATEWAY_ADDRESS:-127.0.0.1}:11983:1883"
  broker-3:
    environment: *environment
    ports:
      - "${GATEWAY_ADDRESS:-127.0.0.1}:18282:8082"
      - "${GATEWAY_ADDRESS:-127.0.0.1}:18281:8081"
      - "${GATEWAY_ADDRESS:-127.0.0.1}:12083:1883"
