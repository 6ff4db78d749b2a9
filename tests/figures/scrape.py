"""What /metrics costs with 10 and with 10,000 idle partitions on one broker; for tests/deploy/README.md."""
import http.client, statistics, tempfile, time

from processes import DEADLINE, end_all, free_port
from single_broker import Broker

SCRAPES = 300
IDLE_SECONDS = 10


def scrape(port: int) -> tuple[float, int]:
    """Milliseconds and series."""
    connection, began = http.client.HTTPConnection("127.0.0.1", port, timeout=60), time.perf_counter()
    connection.request("GET", "/metrics")
    page = connection.getresponse().read()
    connection.close()
    return (time.perf_counter() - began) * 1000, page.count(b"\nmillrace_")


def measure(folder: str, topics: int, each: int) -> None:
    port = free_port()
    broker = Broker("millrace", folder, {"millrace.http.listener": f"127.0.0.1:{port}"})
    broker.start()
    broker.wait_serving()
    for number in range(topics):
        broker.create(f"figures-{number}", each)
    broker.wait_serving(topics * each)
    time.sleep(IDLE_SECONDS)
    first, series = scrape(port)
    before = broker.cpu()
    median = statistics.median(scrape(port)[0] for _ in range(SCRAPES))
    scraped = broker.cpu()
    time.sleep(IDLE_SECONDS)
    print(f"| {topics * each:,} | {series:,} | {first:.1f} ms | {median:.1f} ms | "
          f"{(scraped - before) / SCRAPES * 1000:.1f} ms | {(broker.cpu() - scraped) / IDLE_SECONDS:.1%} |")


DEADLINE[0] = time.time() + 600
print("| idle partitions | series | first scrape | later scrapes, median | CPU of a scrape | CPU between scrapes |")
print("|---|---|---|---|---|---|")
for topics, each in ((1, 10), (100, 100)):
    with tempfile.TemporaryDirectory(prefix="millrace-scrape-") as top:
        try:
            measure(f"{top}/broker", topics, each)
        finally:
            end_all()
