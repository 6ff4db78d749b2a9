"""The files of deploy/monitoring with a real Prometheus, three brokers and stock clients.

Needs prometheus, promtool, and a Python with tests/compat/requirements.txt.
"""
import json, math, random, re, shutil, signal, subprocess, tempfile, time
import urllib.parse, urllib.request
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, Producer  # type: ignore[import-not-found]

from processes import DEADLINE, TOP, begin, end_all, free_port, run, until_none
from single_broker import BINARY, Broker

HOST = "127.0.0.1"
SHIPPED = Path(TOP, "deploy/monitoring")
RULES = (SHIPPED / "alerts.yml").read_text()
# Prometheus discards a page in which such a name is not escaped.
GROUP = 'billing "eu"\\1'
TOKEN = "of-prometheus"

# For each alert, the series that raise it: their values when all is well, and when not.
# A value with + grows by that much each minute.
CASES: dict[str, list[tuple[str, str, str]]] = {
    "NodeDown": [('up{job="millrace"}', "1", "0")],
    "BrokerFenced": [("fenced_brokers", "0", "1")],
    "BrokersFlapping": [("lost_brokers_total", "9", "0+1")],
    "PartitionsOffline": [("offline_partitions", "0", "1")],
    "PartitionsUnderMinIsr": [("under_min_isr_partitions", "0", "1")],
    "PartitionsUnderReplicated": [("under_replicated_partitions", "0", "1")],
    "UncleanElection": [('leader_elections_total{kind="unclean"}', "1", "0+1"),
                        ('leader_elections_total{kind="in_sync"}', "0+1", "0")],
    "ThreadsBusy": [("thread_busy_seconds_total", "0+90", "0+110"), ("threads", "2", "2")],
    "MemoryBudgetShort": [('budget_used_bytes{budget="producers"}', "60", "80"), ('budget_limit_bytes{budget="producers"}', "100", "100")],
    "FileBudgetShort": [('budget_used_files{budget="connections"}', "60", "80"), ('budget_limit_files{budget="connections"}', "100", "100")],
    "NoActiveController": [("active_controller", "1", "0")],
    "ControllerUnreachable": [("controller_silence_seconds", "1", "0+60")],
    "VoterMissing": [('quorum_state{state="leader"}', "1", "1"), ("quorum_voters", "1", "2"),
                     ('quorum_state{state="observer"}', "1", "1")],
    "QuorumUnstable": [("quorum_epoch", "70", "1+1")],
    "MetadataStale": [("metadata_age_seconds", "1", "0+60"), ("controller_silence_seconds", "0", "0")],
    "DiskFilling": [("log_directory_free_bytes", "20", "10"), ("log_directory_size_bytes", "100", "100")],
    "DiskFull": [("log_directories_full", "0", "1")],
    "DiskSlow": [("log_directories_slow", "0", "1")],
    "NetworkSlow": [('slowness_seconds{part="network"}', "0", "0.05"), ('slowness_seconds{part="disk"}', "0.05", "0")],
    "FollowerHangs": [('follower_hangs_total{follower="2"}', "9", "0+1")],
    "DiskFailed": [("log_directory_offline", "0", "1")],
    "ReplicasDamaged": [("damaged_replicas", "0", "1")],
    "CompactionStopped": [("uncleanable_replicas", "0", "1")],
    "StoreFailing": [("tier_store_usable", "1", "0"), ("tier_copy_lag_seconds", "0", "0+60")],
    "UploadsBehind": [("tier_copy_lag_seconds", "600", "0+60"), ("tier_store_usable", "1", "1")],
    "UploadsBehind ": [("tier_copy_lag_bytes", "20000000000", "10000000000+1000000")],
    "TierDamaged": [("tier_unreadable_objects", "0", "1")],
    "ErasureOpen": [("oldest_open_erasure_seconds", "600", "30000")],
    "CertificateExpiring": [("certificate_remaining_seconds", "2700000", "2500000")],
    "CertificateExpiring CertificateAboutToExpire": [("certificate_remaining_seconds", "2700000", "250000")],
    "CertificateRefused": [("tls_stores_refused", "0", "1")],
    "LoginsFailing": [("authentication_failures_total", "0+5", "0+100")],
    "GroupFallingBehind": [("group_lag_records", "50000", "10000+100")],
    "GroupStalled": [("group_lag_records", "500", "500"), ("group_committed_offset", "7+1", "7")],
    "QueueFallingBehind": [("share_lag_records", "50000", "10000+100")],
    "MqttMessagesRejected": [("gateway_rejected_messages_total", "7", "7+1")],
    "DeadLettersStuck": [("share_pending_dead_letters", "5", "5"), ("share_dead_letters_total", "7+1", "7")],
    "GroupsRebalancing": [('groups{state="preparing_rebalance"}', "0", "1"), ('groups{state="stable"}', "1", "0")],
    "GroupLagNotShown": [('left_out{of="group_lags"}', "0", "1"), ('left_out{of="topics"}', "1", "0")],
    "CoordinatorUnavailable": [('coordinator_partitions{state="failed"}', "0", "1"),
                               ('coordinator_partitions{state="active"}', "1", "0")],
    "TransactionOpenTooLong": [("oldest_open_transaction_seconds", "60", "0+60")],
    "TransactionHanging": [("partitions_with_late_transactions", "0", "1")],
}


class Rig:
    """Prometheus, the cluster that it scrapes, a producer, a consumer, and a share group without workers."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.prometheus = f"{HOST}:{free_port()}"
        names = ("PLAINTEXT", "SSL", "DEVICES", "CONTROLLER", "http", "mqtt")
        self.nodes = {node: {name: f"{HOST}:{free_port()}" for name in names} for node in (1, 2, 3)}
        self.start_prometheus()
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=node", "-days", "90",
                        "-keyout", "key", "-out", "certificate"], cwd=folder, check=True, capture_output=True)
        (folder / "node.pem").write_text((folder / "key").read_text() + (folder / "certificate").read_text())
        (folder / "store").mkdir()
        self.brokers = {node: self.start_broker(node) for node in self.nodes}
        until_none("brokers that lack others",
                   lambda: [node for node in self.nodes if "\nmillrace_active_brokers 3\n" not in self.page(node)])
        self.tool("client-metrics --alter --name all --metrics * --interval 500")
        self.tool("topics --create --topic orders --partitions 3 --config remote.storage.enable=true --config segment.ms=1000")
        self.tool("topics --create --topic strict --replica-assignment 1:3")
        self.tool("topics --create --topic lonely --replica-assignment 3")
        until_none("brokers that lack topics",
                   lambda: [node for node in self.nodes if "\nmillrace_topics 3\n" not in self.page(node)])
        self.tool("share-groups --reset-offsets --group workers --topic orders --to-earliest --execute")
        common = {"bootstrap.servers": self.nodes[1]["PLAINTEXT"], "log_level": 0}
        self.producer = Producer(common | {"client.id": "shop"})
        self.producer.produce("strict", b"moved later")
        self.consumer = Consumer(common | {"client.id": "billing", "group.id": GROUP, "auto.offset.reset": "earliest",
                                           "auto.commit.interval.ms": 100, "fetch.wait.max.ms": 100})
        self.consumer.subscribe(["orders"])

    def start_prometheus(self) -> None:
        """With the shipped files, but quicker: an alert fires as soon as its condition holds."""
        config = (SHIPPED / "prometheus.yml").read_text().replace("# authorization", "authorization")
        targets = json.dumps([at["http"] for at in self.nodes.values()])
        config, count = re.subn(r"targets: .*", f"targets: {targets}", config)
        assert count == 1
        (self.folder / "prometheus.yml").write_text(re.sub(r"\b\d+s\n", "500ms\n", config))
        (self.folder / "alerts.yml").write_text(re.sub(r" +for: .*\n", "", RULES))
        (self.folder / "token").write_text(TOKEN)
        with open(self.folder / "prometheus.log", "w") as log:
            begin(["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=samples",
                   f"--web.listen-address={self.prometheus}"], cwd=self.folder, stderr=log)

    def start_broker(self, node: int) -> Broker:
        at = self.nodes[node]
        listeners = f"PLAINTEXT://{at['PLAINTEXT']},SSL://{at['SSL']},DEVICES://{at['DEVICES']}"
        broker = Broker("millrace", f"{self.folder}/{node}", {
            "node.id": node, "advertised.listeners": listeners,
            "listeners": f"{listeners},CONTROLLER://{at['CONTROLLER']}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL,DEVICES:PLAINTEXT",
            "controller.quorum.voters": ",".join(f"{n}@{of['CONTROLLER']}" for n, of in self.nodes.items()),
            "ssl.keystore.type": "PEM", "ssl.keystore.location": self.folder / "node.pem",
            "millrace.http.listener": at["http"], "millrace.http.token": TOKEN, "millrace.durability": "fsync",
            "default.replication.factor": 3, "min.insync.replicas": 2, "offsets.topic.replication.factor": 3,
            "offsets.topic.num.partitions": 3, "group.initial.rebalance.delay.ms": 0,
            "remote.log.storage.system.enable": "true", "millrace.remote.url": f"file://{self.folder}/store",
            "remote.log.manager.task.interval.ms": 200, "millrace.gateway.mqtt.listener": f"mqtt://{at['mqtt']}",
            "millrace.gateway.mqtt.routes": "#:orders", "millrace.gateway.broker.listener.name": "DEVICES",
            "share.coordinator.state.topic.num.partitions": 1, "broker.session.timeout.ms": 3000})
        broker.start()
        return broker

    def tool(self, command: str) -> None:
        verb, *options = command.split()
        run([BINARY, verb, "--bootstrap-server", self.nodes[1]["PLAINTEXT"], *options])

    def work(self) -> None:
        """Records, an error, and a change of the metadata."""
        for number in range(30):
            self.producer.produce("orders", bytes(1000), partition=number % 3)
        self.producer.flush(30)
        self.consumer.consume(1000, 0.05)
        self.consumer.list_topics("unknown", 30)
        quota = f"producer_byte_rate={random.randrange(10**8, 10**9)}"
        self.tool(f"configs --alter --entity-type clients --entity-name shop --add-config {quota}")

    def page(self, node: int) -> str:
        return get(f"{self.nodes[node]['http']}/metrics")

    def query(self, expression: str) -> list[dict[str, str]]:
        """The labels of the series that have a number."""
        answer = get(f"{self.prometheus}/api/v1/query?query={urllib.parse.quote(expression)}")
        found = json.loads(answer)["data"]["result"] if answer else []
        return [series["metric"] for series in found if not math.isnan(float(series["value"][1]))]

    def expect(self, *expressions: str, meanwhile: Callable[[], None] = lambda: None) -> None:
        left = list(expressions)

        def without_data() -> list[str]:
            meanwhile()
            left[:] = [expression for expression in left if not self.query(expression)]
            return left
        until_none("queries without data", without_data)

    def expect_alerts(self, names: str) -> None:
        def wrong() -> set[str]:
            firing = {of["alertname"].removeprefix("Millrace") for of in self.query('ALERTS{alertstate="firing"}')}
            # The disk of this machine may really be that full.
            disk = shutil.disk_usage(self.folder)
            return firing ^ set(names.split() + ["DiskFilling"] * (disk.free / disk.total < 0.15))
        until_none("alerts that are missing or wrong", wrong)


def get(address: str) -> str:
    """Empty while the server starts."""
    request = urllib.request.Request(f"http://{address}", headers={"Authorization": f"Bearer {TOKEN}"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as answer:
            return answer.read().decode()
    except OSError:
        return ""


def full_name(series: str) -> str:
    return series if series.startswith("up{") else f"millrace_{series}"


def each_alert_fires_for_its_cause_alone(rig: Rig) -> None:
    def case(series: list[tuple[str, str]], alerts: list[str]) -> dict[str, object]:
        samples = [{"labels": f'{{alertname="Millrace{name}"}}', "value": 1} for name in alerts]
        return {"interval": "1m", "input_series": [
            {"series": full_name(name), "values": f"{value}x32" if "+" in value else f"{value}+0x32"}
            for name, value in series
        ], "promql_expr_test": [
            {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "32m", "exp_samples": samples}]}

    alerts = re.findall(r"alert: Millrace(\w+)", RULES)
    assert set(alerts) == set(" ".join(CASES).split()) and RULES.count(" action: ") == len(alerts)
    tests = [case([(name, well) for name, well, _ in series], []) for series in CASES.values()]
    tests += [case([(name, bad) for name, _, bad in series], names.split()) for names, series in CASES.items()]
    file = rig.folder / "cases.yml"
    file.write_text(json.dumps({"rule_files": [f"{SHIPPED}/alerts.yml"], "evaluation_interval": "4m", "tests": tests}))
    subprocess.run(["promtool", "check", "config", SHIPPED / "prometheus.yml"], check=True)
    subprocess.run(["promtool", "test", "rules", file], check=True)


def every_query_of_the_dashboard_returns_data(rig: Rig) -> None:
    text = (SHIPPED / "dashboard.json").read_text().replace("$cluster", "main").replace("$__rate_interval", "1m")
    queries = [target["expr"] for panel in json.loads(text)["panels"] for target in panel.get("targets", [])]
    for name in ("kafka_client_", "millrace_share_lag_records", "millrace_share_pending_dead_letters"):
        assert any(name in query for query in queries), name
    rig.expect("sum(up) == 3", meanwhile=rig.work)
    rig.expect(*queries, f"count(millrace_group_lag_records{{group={json.dumps(GROUP)}}}) == 3", meanwhile=rig.work)


def a_healthy_cluster_raises_no_alert(rig: Rig) -> None:
    rig.expect(*(full_name(name) for series in CASES.values() for name, _, _ in series if "observer" not in name))
    rig.expect("count_over_time(group_topic:millrace_group_lag_records:sum[1m]) >= 2",  # All rules have run.
               'count(millrace_partition_follower_lag_records{topic="orders"} == 0) == 6',
               'sum(millrace_replicated_bytes_total{direction="in"}) >= 2 * sum(millrace_produced_bytes_total) > 0')
    rig.expect_alerts("")


def a_killed_broker_raises_its_alerts(rig: Rig) -> None:
    rig.consumer.close()
    rig.brokers[3].end(signal.SIGKILL)
    rig.expect_alerts("NodeDown BrokerFenced VoterMissing PartitionsUnderReplicated PartitionsUnderMinIsr PartitionsOffline")
    rig.expect("sum(millrace_under_replicated_partitions) == 8", "sum(millrace_at_min_isr_partitions) == 7",
               'millrace_partition_in_sync_replicas{topic="strict"} == 1', "millrace_isr_shrinks_total > 0",
               'millrace_leader_elections_total{kind="in_sync"} > 0', "millrace_lost_brokers_total > 0",
               "millrace_imbalanced_partitions > 0")


def its_return_ends_them(rig: Rig) -> None:
    rig.brokers[3].start()
    rig.expect_alerts("")
    rig.expect("millrace_isr_expands_total > 0")


def a_lost_store_raises_its_alert_until_it_is_back(rig: Rig) -> None:
    def write() -> None:
        rig.producer.produce("orders", b"late")
        rig.producer.flush(30)

    store = rig.folder / "store"
    rig.expect("sum(millrace_tier_bytes) > 0", meanwhile=write)
    store.rename(rig.folder / "unmounted")
    rig.expect('ALERTS{alertname="MillraceStoreFailing"}', "millrace_tier_copy_lag_bytes > 0", meanwhile=write)
    shutil.rmtree(store, ignore_errors=True)
    (rig.folder / "unmounted").rename(store)
    rig.expect_alerts("")


def a_move_and_a_changed_minimum_are_seen(rig: Rig) -> None:
    plan = rig.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "strict", "partition": 0, "replicas": [1, 2]}]}))
    rig.tool(f"reassign-partitions --execute --reassignment-json-file {plan}")
    rig.tool("configs --alter --entity-type topics --entity-name orders --add-config min.insync.replicas=3")
    rig.expect("count(millrace_reassigned_bytes_total > 0) == 2", "sum(millrace_at_min_isr_partitions) == 5")


def an_unclean_election_raises_its_alert(rig: Rig) -> None:
    rig.tool("topics --create --topic safe --replica-assignment 2:3")
    rig.tool("topics --create --topic risky --replica-assignment 2:3 "
             "--config min.insync.replicas=1 --config unclean.leader.election.enable=true")
    rig.expect("sum(millrace_awake_replicas + millrace_dormant_replicas) == 28")
    rig.brokers[3].end()
    until_none("broker 3 is not fenced", lambda: "\nmillrace_fenced_brokers 1\n" not in rig.page(1))
    rig.brokers[2].end(signal.SIGKILL)
    rig.brokers[3].start()
    rig.expect('ALERTS{alertname="MillraceUncleanElection"}', 'millrace_leader_elections_total{kind="eligible"} > 0')


def main() -> None:
    DEADLINE[0] = time.time() + 600
    folder = Path(tempfile.mkdtemp(prefix="millrace-monitoring-"))
    tests = [each_alert_fires_for_its_cause_alone, every_query_of_the_dashboard_returns_data,
             a_healthy_cluster_raises_no_alert, a_killed_broker_raises_its_alerts, its_return_ends_them,
             a_lost_store_raises_its_alert_until_it_is_back, a_move_and_a_changed_minimum_are_seen, an_unclean_election_raises_its_alert]
    print(f"after a failure the logs stay in {folder}", flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        rig = Rig(folder)
        for test in tests:
            test(rig)
            print(f"test {test.__name__} ... ok", flush=True)
    finally:
        end_all()
    shutil.rmtree(folder)
    print(f"test result: ok. {len(tests)} passed; 0 failed")


if __name__ == "__main__":
    main()
