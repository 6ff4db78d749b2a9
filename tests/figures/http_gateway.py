"""Records a second through the HTTP gateway in batches of 100, beside a Kafka producer with the same batches.

Three brokers, 12 partitions, values of 100 bytes, acks=all. Each side has 15 batches under way. SECONDS is 10 by default."""
import http.client, json, sys, tempfile, time
from concurrent.futures import ThreadPoolExecutor

from harness.cluster import SYSTEMS, Cluster
from processes import DEADLINE, end_all, free_port, output_of

BATCH, VALUE, UNDER_WAY = 100, "x" * 100, 15
# What a record takes in a batch beside its value, and a batch beside its records.
RECORD_OVERHEAD, BATCH_OVERHEAD = 10, 61
PORTS = {node: free_port() for node in (1, 2, 3)}
BODIES = {
    "lines": ("/v1/topics/{}?lines", "text/plain", f"{VALUE}\n" * BATCH),
    "REST proxy, json": ("/topics/{}", "application/vnd.kafka.json.v2+json", json.dumps({"records": [{"value": VALUE[2:]}] * BATCH})),
}


class WithGateways(Cluster):
    def settings_of(self, node: int) -> dict[str, object]:
        return {"millrace.gateway.http.listener": f"http://127.0.0.1:{PORTS[node]}"}


def by_http(topic: str, form: str, seconds: float) -> float:
    path, media_type, text = BODIES[form]
    body, began = text.encode(), time.monotonic()

    def post(number: int) -> int:
        connection, records = http.client.HTTPConnection("127.0.0.1", PORTS[number % 3 + 1], timeout=60), 0
        while time.monotonic() < began + seconds:
            connection.request("POST", path.format(topic), body, {"Content-Type": media_type})
            response = connection.getresponse()
            answer = response.read()
            if response.status != 200:
                raise SystemExit(answer.decode())
            records += BATCH
        return records
    with ThreadPoolExecutor(UNDER_WAY) as threads:
        return sum(threads.map(post, range(UNDER_WAY))) / (time.monotonic() - began)


def by_kafka(cluster: Cluster, topic: str, seconds: float) -> float:
    """The rate is that at which the topic has grown."""
    batch = BATCH_OVERHEAD + BATCH * (len(VALUE) + RECORD_OVERHEAD)
    # The producer counts 64 further bytes for each record that waits.
    memory = UNDER_WAY * (batch + 64 * BATCH)
    began = time.monotonic()
    options = f"--record-size {len(VALUE)} --batch-size {batch} --buffer-memory {memory} --linger-ms 5 --warm-up 0 --duration {seconds}"
    output_of(cluster.binary, "bench", "produce", "--bootstrap-server", cluster.bootstrap, "--topic", topic, *options.split())
    took = time.monotonic() - began
    ends = cluster.command(f"get-offsets --topic {topic}").split()
    return sum(int(end.rsplit(":", 1)[1]) for end in ends) / took


def main() -> None:
    seconds = float(sys.argv[1]) if sys.argv[1:] else 10
    DEADLINE[0] = time.time() + 300 + 4 * seconds
    with tempfile.TemporaryDirectory() as folder:
        try:
            cluster = WithGateways(SYSTEMS["millrace"], folder)
            with cluster.topic() as topic:
                kafka = by_kafka(cluster, topic, seconds)
            print(f"| way | records a second | of the producer's |\n|---|--:|--:|\n| Kafka producer | {kafka:,.0f} | |")
            for form in BODIES:
                with cluster.topic() as topic:
                    rate = by_http(topic, form, seconds)
                print(f"| HTTP, {form} | {rate:,.0f} | {rate / kafka:.0%} |")
        finally:
            end_all()


main()
