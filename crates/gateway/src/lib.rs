//! Access by HTTP and MQTT.
