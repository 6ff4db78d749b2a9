"""Other people's MQTT software with its default settings; WebSocket; certificates."""
import os, socket, subprocess
from pathlib import Path

import pytest

from certificates import make_certificate
from mqtt_cluster import ORIGIN, PASSWORD, TLS_NODE, Device, MqttCluster, connect_packet
from processes import begin, free_port, output_of, until
from single_broker import Broker


def start_open_broker(folder: Path, listener: str, settings: dict[str, object]) -> Broker:
    broker = Broker("millrace", f"{folder}/1", {"millrace.gateway.mqtt.listener": listener, "millrace.gateway.mqtt.routes": "#:mqtt",
                                                "auto.create.topics.enable": "true", **settings})
    broker.start()
    broker.wait_serving()
    until("the gateway listens", lambda: "the MQTT gateway is at" in Path(broker.folder, "output").read_text())
    return broker


def test_a_default_bridge_of_mosquitto_carries_messages_both_ways_without_an_echo(tmp_path: Path) -> None:
    cloud, site = free_port(), free_port()
    broker = start_open_broker(tmp_path, f"mqtt://127.0.0.1:{cloud}", {})
    settings, log = tmp_path / "mosquitto.conf", tmp_path / "mosquitto.log"
    settings.write_text(f"listener {site} 127.0.0.1\nallow_anonymous true\nconnection cloud\naddress 127.0.0.1:{cloud}\ntopic # both 1\n")

    def publish(port: int, value: str, *options: str) -> None:
        output_of("mosquitto_pub", "-h", "127.0.0.1", "-p", str(port), "-q", "1", "-t", f"plant/{value}", "-m", value, *options)

    def hear(value: str) -> None:
        until(f"both sides hear {value}", lambda: all(value in (tmp_path / str(port)).read_text() for port in (cloud, site)))

    # The login is Tasmota's default.
    publish(cloud, "kept", "-r", "-u", "DVES_USER", "-P", "DVES_PASS")
    with log.open("w") as output:
        started = [begin(["/usr/sbin/mosquitto", "-c", settings], stderr=output)]
    until("Mosquitto runs", lambda: "running" in log.read_text())
    for port in (cloud, site):
        with (tmp_path / str(port)).open("w") as output:
            started.append(begin(["mosquitto_sub", "-h", "127.0.0.1", "-p", str(port), "-q", "1", "-t", "#"], stdout=output))
    hear("kept")
    for port, value in [(site, "reading"), (cloud, "command"), (site, "done")]:
        publish(port, value)
        hear(value)
    for port in (cloud, site):
        assert (tmp_path / str(port)).read_text().split() == ["kept", "reading", "command", "done"]
    assert "Connection Refused" not in log.read_text()
    for process in started:
        process.kill()
    broker.end()


@pytest.mark.parametrize("scheme, version, node", [("mqtt", "4", 1), ("ws", "5", 2), ("wss", "4", TLS_NODE)])
def test_mqtt_js_hears_its_own_messages(mqtt: MqttCluster, scheme: str, version: str, node: int) -> None:
    modules = Path(os.environ["MILLRACE_TEST_CACHE"], "mqtt-js/node_modules")
    printed = output_of("env", f"NODE_PATH={modules}", "node", Path(__file__).with_name("echo.cjs"), f"{scheme}://127.0.0.1:{mqtt.ports[node]}/mqtt",
                        version, "admin", PASSWORD, f"state/js/{scheme}", mqtt.certificate, seconds=60)
    assert printed.split() == ["2", "70000"]


def test_paho_connects_by_websocket(mqtt: MqttCluster) -> None:
    device = Device(mqtt, "web")
    device.client.transport = "websockets"
    assert (device.connect(), device.publish("state/web", "on")) == (0, 0)
    device.leave()


@pytest.mark.parametrize("origin, status", [(ORIGIN, b"101"), ("https://other.test", b"403"), ("null", b"403"), ("http://rebound.test", b"403")])
def test_only_an_allowed_page_gets_a_websocket(mqtt: MqttCluster, origin: str, status: bytes) -> None:
    def frame(first: int, payload: bytes) -> bytes:
        return bytes([first, 0x80 | len(payload), 1, 2, 3, 4, *(byte ^ (1 + index % 4) for index, byte in enumerate(payload))])

    with socket.create_connection(("127.0.0.1", mqtt.ports[1]), 30) as connection:
        connection.sendall(f"GET / HTTP/1.1\r\nHost: rebound.test\r\nOrigin: {origin}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                           "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n".encode())
        answers = connection.makefile("rb")
        assert answers.readline().split()[1] == status
        if status == b"101":
            # A packet in two fragments with a ping between them, and then a text frame, which MQTT forbids.
            packet = connect_packet("page", "meter")
            connection.sendall(frame(0x02, packet[:5]) + frame(0x89, b"hi") + frame(0x80, packet[5:]) + frame(0x81, b"\xc0\0"))
            assert answers.read().endswith(b"\r\n\r\n\x8a\2hi\x82\4\x20\2\0\0\x88\2\3\xe8")


def test_a_trusted_certificate_stands_for_its_login(mqtt: MqttCluster, tmp_path: Path) -> None:
    _, forged = make_certificate(tmp_path, "forged", "/OU=meter/CN=7")
    for name, key in [("meter", mqtt.device_keys["meter"]), ("unlisted", mqtt.device_keys["admin"]), ("forged", forged)]:
        done = mqtt.mosquitto(TLS_NODE, "--cert", str(key), "--key", str(key), "-t", "state/certified", "-m", name, user="")
        assert (done.returncode == 0) == (name == "meter"), done.stderr
    assert mqtt.values("state/certified") == ["meter"]


def test_a_port_that_requires_certificates_refuses_a_device_without_one(tmp_path: Path) -> None:
    port, (certificate, key) = free_port(), make_certificate(tmp_path, "both", "/CN=both")
    broker = start_open_broker(tmp_path, f"mqtts://127.0.0.1:{port}", {
        "millrace.gateway.ssl.keystore.type": "PEM", "millrace.gateway.ssl.keystore.location": key, "millrace.gateway.mqtt.ssl.client.auth": "required",
        "millrace.gateway.mqtt.ssl.truststore.type": "PEM", "millrace.gateway.mqtt.ssl.truststore.location": certificate})
    command = ["mosquitto_pub", "-h", "127.0.0.1", "-p", str(port), "--cafile", str(certificate), "-q", "1", "-t", "a", "-m", "1"]
    output_of(*command, "--cert", key, "--key", key)
    assert subprocess.run(command, capture_output=True, timeout=60).returncode != 0
    broker.end()
