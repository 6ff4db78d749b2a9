"""kafka-python logs in with the cached ticket and writes a record. Arguments: broker, topic, value."""

import sys

from kafka import KafkaProducer

broker, topic, value = sys.argv[1:]
producer = KafkaProducer(bootstrap_servers=broker, security_protocol="SASL_PLAINTEXT", sasl_mechanism="GSSAPI")
producer.send(topic, value.encode()).get(30)
producer.close()
