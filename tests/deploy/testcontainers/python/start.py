"""Starts the image with Testcontainers for Python, in its ZooKeeper mode and with KRaft."""
import os, subprocess

from testcontainers.community.kafka import KafkaContainer

IMAGE = os.environ["IMAGE"]

for container in [KafkaContainer(f"{IMAGE}:latest"), KafkaContainer(f"{IMAGE}:8.0.0").with_kraft()]:
    with container as kafka:
        subprocess.run(["../carry-record", kafka.get_bootstrap_server()], check=True)
