"""The cluster that the MQTT cases of all files share."""
from collections.abc import Iterator

import pytest

from mqtt_cluster import MqttCluster


@pytest.fixture(scope="session")
def mqtt(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MqttCluster]:
    cluster = MqttCluster(tmp_path_factory.mktemp("mqtt"))
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()
