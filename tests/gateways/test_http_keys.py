"""Look-ups that the HTTP gateway gives up: in a cluster without the API, and in a large topic without an index."""
import signal, socket, threading
from collections.abc import Iterator
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

import pytest

from http_cluster import Caller
from processes import begin, free_port, output_of, until
from single_broker import BINARY, Broker

API_VERSIONS = 18


def without_tags(request: bytes) -> bytes:
    """An ApiVersions request of version 3 or later, as a stock client sends it."""
    end = 10 + int.from_bytes(request[8:10]) + 1
    for _ in ("the client's name", "its version"):
        end += request[end]
    return request[:end] + b"\0"


def start_relay(port: int, broker_port: int) -> ThreadingTCPServer:
    """Behind this relay a broker announces only Kafka's APIs."""
    class Relay(StreamRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", broker_port), 60) as broker, broker.makefile("rb") as answers:
                while request := self.rfile.read(int.from_bytes(self.rfile.read(4))):
                    if int.from_bytes(request[:2]) == API_VERSIONS and request[3] >= 3:
                        request = without_tags(request)
                    broker.sendall(len(request).to_bytes(4) + request)
                    length = answers.read(4)
                    self.wfile.write(length + answers.read(int.from_bytes(length)))

    server = ThreadingTCPServer(("127.0.0.1", port), Relay)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, int, int]]:
    """The ports of a broker with topic t, of its gateway, and of a relay to it."""
    own, behind, controller, gateway, relay = (free_port() for _ in range(5))
    broker = Broker("millrace", f"{tmp_path_factory.mktemp('keys')}/1", {
        "listeners": f"OWN://127.0.0.1:{own},STOCK://127.0.0.1:{behind},CONTROLLER://127.0.0.1:{controller}",
        "advertised.listeners": f"OWN://127.0.0.1:{own},STOCK://127.0.0.1:{relay}", "inter.broker.listener.name": "OWN",
        "listener.security.protocol.map": "OWN:PLAINTEXT,STOCK:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "millrace.gateway.broker.listener.name": "OWN",
        "controller.quorum.voters": f"1@127.0.0.1:{controller}", "millrace.gateway.http.listener": f"http://127.0.0.1:{gateway}"})
    broker.start()
    until("the broker serves", lambda: Caller(gateway).gets("/brokers"))
    output_of(BINARY, "topics", "create", "t", "--partitions", "1", "--bootstrap-server", f"127.0.0.1:{own}")
    with start_relay(relay, behind) as server:
        yield own, gateway, relay
        server.shutdown()
    broker.end(signal.SIGKILL)


def test_a_look_up_in_another_cluster_says_that_it_needs_millrace(ports: tuple[int, int, int]) -> None:
    caller = Caller(free_port())
    gateway = begin([BINARY, "gateway", "--bootstrap-server", f"127.0.0.1:{ports[2]}", "--http", f"http://127.0.0.1:{caller.port}"])
    until("the gateway knows the topic", lambda: caller.gets("/topics/t"))
    answer = caller.call("GET", "/v1/topics/t/keys/k")
    gateway.kill()
    assert answer.status == 501 and "needs Millrace" in answer.json["detail"], answer.body


def test_a_look_up_ends_at_its_limit_however_small_compression_makes_a_topic(ports: tuple[int, int, int], tmp_path: Path) -> None:
    caller = Caller(ports[1])
    (tmp_path / "zeros").write_text("0" * 1_000_000)
    output_of(BINARY, "producer-perf-test", "--topic", "t", "--num-records", "1200", "--throughput", "-1", "--payload-file", tmp_path / "zeros",
              "--command-property", "compression.type=zstd", "--bootstrap-server", f"127.0.0.1:{ports[0]}")
    answer = caller.call("GET", "/v1/topics/t/keys/k")
    assert answer.status == 422 and "millrace.key.index=true" in answer.json["detail"], answer.body
