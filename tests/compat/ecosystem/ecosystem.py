"""Runs the programs of README.md in this folder, each against new brokers on loopback.

    tests/run ecosystem [--system kafka] [NAME ...]

MILLRACE_BIN names the broker (default: target/debug/millrace). Jars and Python packages go to MILLRACE_TEST_CACHE.
Missing Debian packages are installed if the user is root. The folder of a failed case is kept, with all logs.
`karapace` runs only if it is named. PyPI has no Karapace: install 3.16 as its makers describe, on the PATH.
"""
import argparse, json, os, shutil, signal, subprocess, sys, tempfile, time, traceback, urllib.error, urllib.request
from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import wire
from processes import DEADLINE, TOP, begin, end_all, free_port, left, run, until
from single_broker import BINARY, KIT, Broker

SOURCES = Path(TOP, "tests/compat/ecosystem")
CACHE = Path(os.environ.get("MILLRACE_TEST_CACHE", Path.home() / ".cache/millrace-tests"), "ecosystem")
CASE_SECONDS, WAIT_SECONDS = 1200, 300
JAVA = ["java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djava.io.tmpdir=."]
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
              "allow.everyone.if.no.acl.found": "true"}


def install(**packages: str) -> None:
    """Installs the Debian package of each program that is missing."""
    missing = [package for program, package in packages.items() if not shutil.which(program)]
    if missing and os.geteuid() != 0:
        sys.exit(f"install the Debian packages {' '.join(missing)} and run again")
    if missing:
        run(["apt-get", "update", "-qq"])
        run(["apt-get", "install", "-y", "-qq", "--no-install-recommends", *missing])


def jars(profile: str) -> str:
    """Gets the jars of a profile of pom.xml, and returns their class path."""
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath"
    listed = Path("classpath").absolute()
    Program("maven", "mvn", "-B", "-C", "-f", SOURCES / "pom.xml", "-P", profile, goal, f"-Dmdep.outputFile={listed}").finish()
    return listed.read_text()


def compiled(main_class: str, classpath: str, *options: str) -> list[str]:
    """Compiles a class of SOURCES, and returns the command that runs it."""
    run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", classpath, "-sourcepath", str(SOURCES), "-d", "classes",
         f"{SOURCES}/{main_class}.java"])
    return [*JAVA, *options, "-cp", f"classes:{classpath}", main_class]


def kafka_jars() -> str:
    return run([KIT + "/fetch"]).strip() + "/*"


class Program:
    """A process whose output goes to NAME.log."""

    def __init__(self, name: str, *command: object, **variables: str) -> None:
        self.log = Path(name + ".log")
        with self.log.open("w") as log:
            self.process = begin(list(map(str, command)), stdin=subprocess.PIPE, stdout=log, stderr=log, bufsize=0,
                                 env=os.environ | variables)

    def wait(self, what: str, is_done: Callable[[], object]) -> None:
        """Waits for something that the program is to do."""
        def is_reached() -> bool:
            if is_done():
                return True
            assert self.process.poll() is None, f"the program ended before {what}: see {self.log}"
            return False

        until(f"{what}; see {self.log}", is_reached, WAIT_SECONDS, pause=0.3)

    def wait_printed(self, text: str) -> None:
        self.wait(f"the line '{text}'", lambda: text in self.log.read_text())

    def wait_copied(self, cluster: "Cluster", topic: str, numbers: range) -> None:
        """Waits until the topic has these numbers. It must have each once, and no other."""
        self.wait(f"{numbers} in {topic}", lambda: set(cluster.read(topic)) >= set(numbers))
        surplus = Counter(cluster.read(topic)) - Counter(numbers)
        assert not surplus, f"{topic} has too many of {sorted(surplus)}"

    def press_enter(self) -> None:
        assert self.process.stdin
        self.process.stdin.write(b"\n")

    def finish(self) -> None:
        assert self.process.wait(left()) == 0, self.log.read_text()[-2000:]

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Cluster:
    """Brokers that are controllers too. The values of records are numbers."""

    def __init__(self, system: str, settings: Mapping[str, object] = {}, size: int = 3, has_login_port: bool = False) -> None:
        ports = {node: (free_port(), free_port()) for node in range(1, size + 1)}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port, _ in ports.values())
        shared = {
            "controller.quorum.voters": ",".join(f"{node}@127.0.0.1:{port}" for node, (_, port) in ports.items()),
            "default.replication.factor": size, "offsets.topic.replication.factor": size,
            "transaction.state.log.replication.factor": size, "transaction.state.log.min.isr": min(size, 2),
            "min.insync.replicas": min(size, 2), "millrace.durability": "fsync", **settings,
        }
        self.brokers = []
        self.login_addresses: list[str] = []
        for node, (port, controller_port) in ports.items():
            listener = f"PLAINTEXT://127.0.0.1:{port}"
            own: dict[str, object] = {"node.id": node}
            if has_login_port:
                self.login_addresses.append(f"127.0.0.1:{free_port()}")
                listener += f",LOGIN://{self.login_addresses[-1]}"
                own |= {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
                        "listener.name.login.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;"}
            own |= {"advertised.listeners": listener, "listeners": f"{listener},CONTROLLER://127.0.0.1:{controller_port}"}
            broker = Broker(system, os.path.abspath(f"{system}-{port}"), shared | own)
            broker.port = port
            broker.start()
            self.brokers.append(broker)
        self.wait_whole()

    def wait_whole(self) -> None:
        """Waits until every broker lists all brokers, and all replicas as in sync."""
        for broker in self.brokers:
            broker.wait_serving()
            while left():
                listed = json.loads(run(["kcat", "-b", f"127.0.0.1:{broker.port}", "-L", "-J", "-m", "60"]))
                partitions = [partition for topic in listed["topics"] for partition in topic["partitions"]]
                in_sync = all(len(partition["isrs"]) == len(partition["replicas"]) for partition in partitions)
                if in_sync and len(listed["brokers"]) == len(self.brokers):
                    break
                time.sleep(0.2)

    def kill_each_broker(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        for broker in self.brokers:
            meanwhile()
            broker.end(signal.SIGKILL)
            broker.start()
            self.wait_whole()

    def tool(self, verb: str, arguments: str) -> str:
        return run([BINARY, verb, "--bootstrap-server", self.bootstrap, *arguments.split()], stderr=subprocess.DEVNULL)

    def create(self, *topics: str) -> None:
        for topic in topics:
            self.tool("topics", f"--create --topic {topic} --partitions 3")

    def kcat(self, *arguments: str, lines: str = "") -> list[str]:
        command = ["kcat", "-q", "-m", "60", "-b", self.bootstrap, *arguments]
        return subprocess.check_output(command, input=lines, text=True, timeout=left()).splitlines()

    def read(self, topic: str, isolation: str = "read_committed") -> list[int]:
        return list(map(int, self.kcat("-Ce", "-t", topic, "-X", "fetch.wait.max.ms=20", "-X", f"isolation.level={isolation}")))

    def committed(self, group: str) -> int:
        """The sum of a group's offsets."""
        rows = [line.split() for line in self.tool("groups", "--describe --all-groups").splitlines()]
        return sum(int(row[3]) for row in rows if row[:1] == [group] and row[3].isdigit())


class Numbers:
    """A new topic, and the numbers that were written to it."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.cluster, self.topic, self.written = cluster, topic, range(0)
        cluster.create(topic)

    def write(self) -> range:
        """Writes a thousand more, and returns all."""
        more = range(len(self.written), len(self.written) + 1000)
        lines = "".join(f"{number}:{number}\n" for number in more)
        self.cluster.kcat("-P", "-K:", "-t", self.topic, "-X", "enable.idempotence=true", lines=lines)
        self.written = range(more.stop)
        return self.written


def spark(system: str) -> None:
    opened = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("sun.nio.ch", "java.nio", "sun.util.calendar")]
    command = compiled("SparkCopy", jars("spark"), *opened)
    cluster = Cluster(system)
    cluster.create("whole", "recent", "streamed")
    numbers = Numbers(cluster, "numbers")
    older = numbers.write()
    between_ms = time.time_ns() // 1_000_000
    both = numbers.write()
    job = Program("spark", *command, cluster.bootstrap, between_ms, "checkpoints", SPARK_LOCAL_IP="127.0.0.1")
    job.wait_copied(cluster, "whole", both)
    job.wait_copied(cluster, "recent", both[len(older):])
    job.wait_copied(cluster, "streamed", both)
    cluster.kill_each_broker(numbers.write)
    job.press_enter()
    job.wait_printed("stream stopped")
    job.wait_copied(cluster, "streamed", numbers.write())


def flink(system: str) -> None:
    command = compiled("FlinkCopy", jars("flink"))
    cluster = Cluster(system, {"transaction.max.timeout.ms": 3_600_000})
    for naming in ("INCREMENTING", "POOLING"):
        output, checkpoints = naming.lower(), Path(naming).absolute()
        cluster.create(output)
        numbers = Numbers(cluster, output + "-input")
        arguments = [cluster.bootstrap, numbers.topic, output, naming, checkpoints]
        job = Program(output, *command, *arguments)
        job.wait_copied(cluster, output, numbers.write())
        cluster.kill_each_broker(numbers.write)
        job.wait_copied(cluster, output, numbers.written)
        job.wait("an open transaction", lambda: numbers.write() and pause_in_transaction(job, cluster, output))
        job.kill()
        # The transaction's timeout is an hour: the restored job must find and end it, at a new coordinator.
        cluster.kill_each_broker()
        newest = max(checkpoints.glob("*/chk-*/_metadata"), key=os.path.getmtime)
        job = Program(output + "-restored", *command, *arguments, newest.parent)
        job.wait_copied(cluster, output, numbers.write())
        job.wait("the source's offsets", lambda: cluster.committed(output) == len(numbers.written))
        job.kill()


def flink_after_a_week(system: str) -> None:
    """The only broker has 512 MiB, and holds the ids of a week's checkpoints."""
    command = compiled("FlinkCopy", jars("flink"))
    cluster = Cluster(system, {"transaction.max.timeout.ms": 3_600_000, "millrace.memory.bytes": 512 << 20}, size=1)
    client = wire.Wire(cluster.brokers[0].port)
    client.call(wire.frame(10, 1, wire.text("first") + b"\1"))
    for hour in range(7 * 24):
        starts = [wire.init_producer_request(f"last-week-{subtask}-{60 * hour + minute}") for subtask in range(4) for minute in range(60)]
        until("the ids of an hour", lambda: not any(client.call_all(starts, wire.top_error)))
    cluster.create("copy")
    numbers = Numbers(cluster, "numbers")
    job = Program("flink", *command, cluster.bootstrap, numbers.topic, "copy", "INCREMENTING", Path("checkpoints").absolute())
    for _ in range(3):
        job.wait_copied(cluster, "copy", numbers.write())
    cluster.kill_each_broker(numbers.write)
    job.wait_copied(cluster, "copy", numbers.write())
    assert cluster.tool("transactions", "list").count("last-week-") == 4 * 60 * 24 * 7
    print(f"the broker took {cluster.brokers[0].memory()[1]:.0f} MiB at most after its restart")


def pause_in_transaction(job: Program, cluster: Cluster, topic: str) -> bool:
    """Pauses the job if the topic has records of an open transaction."""
    job.process.send_signal(signal.SIGSTOP)
    if set(cluster.read(topic, "read_uncommitted")) - set(cluster.read(topic)):
        return True
    job.process.send_signal(signal.SIGCONT)
    return False


def migration(system: str) -> None:
    """MirrorMaker 2 from stock Kafka, exactly once and under the same topic names."""
    java = [*JAVA, f"-Dlog4j2.configurationFile={KIT}/tools-log4j2.yaml", "-cp", kafka_jars()]
    old, new = Cluster("kafka", size=1), Cluster(system)
    numbers = Numbers(old, "orders")
    billed = len(numbers.write())
    old.tool("groups", "--group billing --topic orders --reset-offsets --to-latest --execute")
    Path("mm2.properties").write_text((SOURCES / "mm2.properties").read_text() + f"""
        old.bootstrap.servers={old.bootstrap}
        new.bootstrap.servers={new.bootstrap}
        listeners=http://127.0.0.1:{free_port()}""")
    mirror = Program("mirror", *java, "org.apache.kafka.connect.mirror.MirrorMaker", "mm2.properties", "--clusters", "new")
    mirror.wait("the group's offsets", lambda: new.committed("billing") >= billed)
    new.kill_each_broker(numbers.write)
    mirror.wait_copied(new, "orders", numbers.write())
    resumed = sorted(map(int, new.kcat("-e", "-G", "billing", "orders")))
    assert resumed == list(numbers.written[billed:]), f"the group went on with {len(resumed)} records: {resumed[:5]}"


class Karapace(Program):
    """An instance of the schema registry."""

    def __init__(self, cluster: Cluster) -> None:
        self.port = free_port()
        config = Path(f"karapace-{self.port}.json")
        config.write_text(json.dumps({
            "karapace_registry": True, "bootstrap_uri": cluster.bootstrap, "replication_factor": 3, "client_id": config.stem,
            "host": "127.0.0.1", "advertised_hostname": "127.0.0.1", "port": self.port, "registry_port": self.port,
            "statsd_host": None, "log_level": "INFO",
        }))
        super().__init__(config.stem, "karapace", config, SENTRY_DSN="")

    def ask(self, path: str, body: object = None) -> Any:
        """The instance's answer, which is empty while the instance does not listen."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}/{path}", json.dumps(body).encode() if body else None,
                                         {"Content-Type": "application/vnd.schemaregistry.v1+json"})
        try:
            return json.load(urllib.request.urlopen(request, timeout=60))
        except urllib.error.HTTPError as refusal:
            return {"status": refusal.code}
        except OSError:
            return {}

    def register(self, avro_type: str, answer: object) -> None:
        schema = {"schema": json.dumps({"type": avro_type})}
        self.wait(f"{answer} for {schema}", lambda: self.ask("subjects/orders/versions", schema) == answer)

    def is_primary(self) -> Any:
        """None before an election."""
        return self.ask("_health").get("schema_registry_is_primary")


def karapace(system: str) -> None:
    if not shutil.which("karapace"):
        sys.exit("karapace is not on the PATH: install Karapace 3.16 and run again")
    cluster = Cluster(system)
    both = [Karapace(cluster), Karapace(cluster)]
    both[0].wait("an election", lambda: {instance.is_primary() for instance in both} == {False, True})
    follower, primary = sorted(both, key=Karapace.is_primary)
    follower.register("int", {"id": 1})
    cluster.kill_each_broker()
    follower.register("long", {"id": 2})
    primary.kill()
    follower.register("double", {"id": 3})
    follower.register("string", {"status": 409})
    follower.kill()
    fresh = Karapace(cluster)
    fresh.wait("the stored versions", lambda: fresh.ask("subjects/orders/versions") == [1, 2, 3])


def registry_calls(system: str) -> None:
    Program("calls", *compiled("RegistryCalls", kafka_jars()), Cluster(system).bootstrap).finish()


def ksql_calls(system: str) -> None:
    Program("calls", *compiled("KsqlCalls", kafka_jars()), Cluster(system, AUTHORIZER, size=1).bootstrap).finish()


def mqtt(system: str) -> None:
    install(mosquitto="mosquitto", mosquitto_pub="mosquitto-clients")
    run([sys.executable, "-m", "venv", f"{CACHE}/mqtt"])
    python = CACHE / "mqtt/bin/python"
    Program("pip", python, "-m", "pip", "install", "--only-binary", ":all:", "-r", SOURCES / "requirements.txt").finish()
    cluster, port = Cluster(system), free_port()
    cluster.create("readings")
    Path("mosquitto.conf").write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\n")
    Program("mosquitto", "mosquitto", "-c", "mosquitto.conf").wait_printed("running")
    published: set[str] = set()

    def publish() -> None:
        sensor, values = f"sensors/{len(published)}", [str(value) for value in range(100)]
        subprocess.run(["mosquitto_pub", "-h", "127.0.0.1", "-p", str(port), "-q", "1", "-t", sensor, "-l"],
                       input="\n".join(values) + "\n", text=True, check=True, timeout=left())
        published.update(f"{sensor}={value}" for value in values)

    command = [python, SOURCES / "mqtt_bridge.py", "127.0.0.1", port, "sensors/#", cluster.bootstrap, "readings"]
    bridge = Program("bridge", *command)
    bridge.wait_printed("subscribed")
    cluster.kill_each_broker(publish)
    bridge.wait("the first messages", lambda: cluster.read("readings"))
    bridge.kill()
    publish()
    bridge = Program("bridge-restarted", *command)
    bridge.wait("all messages", lambda: set(cluster.kcat("-Ce", "-K=", "-t", "readings")) == published)


def terraform(system: str) -> None:
    """Applies deploy/terraform to a cluster with SCRAM and ACLs. The provider comes from Terraform's registry."""
    tofu = shutil.which("tofu") or shutil.which("terraform") or str(CACHE / "tofu/bin/tofu")
    if not os.path.exists(tofu):
        run(["micromamba", "create", "-q", "-y", "-p", str(CACHE / "tofu"), "-c", "conda-forge", "opentofu"])
    cluster = Cluster(system, AUTHORIZER | {"allow.everyone.if.no.acl.found": "false", "super.users": "User:admin;User:ANONYMOUS",
                                            "sasl.enabled.mechanisms": "SCRAM-SHA-512"}, has_login_port=True)

    def tool(words: str) -> str:
        return str(run([BINARY, *words.split(), "--bootstrap-server", cluster.bootstrap]))

    tool("configs --alter --user admin --add-config SCRAM-SHA-512=[password=sesame]")
    if system == "millrace":
        tool("policies set shop --prefix shop. --min-replicas 3 --max-partitions 50 --require millrace.durability=fsync")
    shutil.copy(Path(TOP, "deploy/terraform/main.tf"), ".")
    variables = {"KAFKA_SASL_USERNAME": "admin", "KAFKA_SASL_PASSWORD": "sesame", "KAFKA_ENABLE_TLS": "false", "CHECKPOINT_DISABLE": "1",
                 "TF_VAR_bootstrap_servers": json.dumps(cluster.login_addresses), "TF_VAR_shop_password": "tahini"}

    def step(name: str, *words: str) -> Program:
        # Calls of the provider that open their shared connection together sometimes fail with "broker not connected".
        serial = [] if name == "init" else ["-parallelism=1"]
        return Program(name, tofu, *words, *serial, "-no-color", "-input=false", **variables)

    def apply(name: str, old: str = "", new: str = "") -> None:
        Path("main.tf").write_text(Path("main.tf").read_text().replace(old, new))
        step(name, "apply", "-auto-approve").finish()
        # The exit code is 2 if the plan is not empty.
        step(f"plan-after-{name}", "plan", "-detailed-exitcode").finish()

    step("init", "init").finish()
    apply("create")
    assert "PartitionCount: 6" in tool("topics --describe --topic shop.orders")
    assert tool("acls --list").count("principal=User:shop") == 3
    described = tool("configs --describe --user shop")
    assert "iterations=8192" in described and "producer_byte_rate=5242880" in described, described
    apply("grow", "= 6", "= 12")
    apply("shorten", "604800000", "86400000")
    if system == "millrace":
        Path("main.tf").write_text(Path("main.tf").read_text().replace("= 12", "= 51"))
        refused = step("violate", "apply", "-auto-approve")
        assert refused.process.wait(left()) == 1 and "policy" in refused.log.read_text().lower(), refused.log.read_text()
    step("destroy", "destroy", "-auto-approve").finish()
    assert "shop" not in tool("topics --list") + tool("acls --list") + tool("configs --describe --entity-type users")


CASES = {case.__name__.replace("_", "-"): case for case in (spark, flink, flink_after_a_week, migration, registry_calls, ksql_calls, mqtt, terraform, karapace)}


def passes(name: str, system: str) -> bool:
    """Runs a case with a new folder as the working directory."""
    folder, began = tempfile.mkdtemp(prefix=f"millrace-{name}-"), time.time()
    os.chdir(folder)
    DEADLINE[0] = began + CASE_SECONDS
    try:
        install(javac="default-jdk-headless", mvn="maven", kcat="kcat")
        CASES[name](system)
    except (Exception, SystemExit):
        traceback.print_exc()
        print(f"test {name} ... FAILED: see {folder}", flush=True)
        return False
    finally:
        end_all()
    shutil.rmtree(folder)
    print(f"test {name} ... ok ({time.time() - began:.0f} s)", flush=True)
    return True


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", choices=[[], *CASES], help=", ".join(CASES))
    parser.add_argument("--system", default="millrace", choices=["millrace", "kafka"])
    args = parser.parse_args()
    if not (os.path.isabs(BINARY) and os.path.exists(BINARY)):
        sys.exit(f"cannot use {BINARY}: run `cargo build`, or set MILLRACE_BIN to an absolute path")
    os.environ["PATH"] += ":/usr/sbin"
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    names = args.names or [name for name in CASES if name != "karapace"]
    results = [passes(name, args.system) for name in names]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return not all(results)


if __name__ == "__main__":
    sys.exit(main())
