# Gives each broker of docker-compose.yml an HTTP gateway and an MQTT gateway:
#
#   docker compose -f docker-compose.yml -f deploy/compose/gateways.yml up --build --wait
#
# They have no logins, so their ports are published on loopback only. These variables change the defaults:
#
#   GATEWAY_ADDRESS  where the ports are published; with 0.0.0.0 the whole network can read and write
#   GATEWAY_HOSTS    further host names by which callers reach the HTTP gateways
#   GATEWAY_ORIGINS  the web sites whose pages may call them, as http://localhost:5173
#   MQTT_ROUTES      where MQTT messages go, as FILTER:TOPIC,FILTER:TOPIC
#   MQTT_RETAINED    the routed topics whose retained messages new subscribers get

x-environment: &environment
  # The addresses of the listener HOST do not work inside a container.
  KAFKA_MILLRACE_GATEWAY_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_MILLRACE_GATEWAY_HTTP_LISTENER: http://:8082
  KAFKA_MILLRACE_GATEWAY_HTTP_ALLOWED_HOSTS: ${GATEWAY_HOSTS:-}
  KAFKA_MILLRACE_GATEWAY_HTTP_ALLOWED_ORIGINS: ${GATEWAY_ORIGINS:-}
  KAFKA_MILLRACE_GATEWAY_MQTT_LISTENER: mqtt://:1883
  KAFKA_MILLRACE_GATEWAY_MQTT_ROUTES: "${MQTT_ROUTES:-#:mqtt}"
  KAFKA_MILLRACE_GATEWAY_MQTT_RETAINED_TOPICS: ${MQTT_RETAINED:-}

services:
  broker-1:
    environment: *environment
    ports: ["${GATEWAY_ADDRESS:-127.0.0.1}:8082:8082", "${GATEWAY_ADDRESS:-127.0.0.1}:1883:1883"]
  broker-2:
    environment: *environment
    ports: ["${GATEWAY_ADDRESS:-127.0.0.1}:8182:8082", "${GATEWAY_ADDRESS:-127.0.0.1}:1983:1883"]
  broker-3:
    environment: *environment
    ports: ["${GATEWAY_ADDRESS:-127.0.0.1}:8282:8082", "${GATEWAY_ADDRESS:-127.0.0.1}:2083:1883"]
