"""One broker, Millrace or stock Kafka, for the Python scripts of the tests."""
import glob, io, json, os, re, signal, socket, struct, subprocess, time
from collections.abc import Sequence

from processes import TOP, Late, begin, free_port, left, run

BINARY = os.environ.get("MILLRACE_BIN", TOP + "/target/debug/millrace")
KIT = TOP + "/tests/compat/kit"
TICK = os.sysconf("SC_CLK_TCK")


class Broker:
    """One broker, controller too, with its own directory."""

    process: subprocess.Popen
    cluster_id = "AAAAAAAAAAAAAAAAAAAAAQ"
    # The options of Kafka's JVM.
    jvm = {"KAFKA_HEAP_OPTS": "-Xms1g -Xmx4g", "KAFKA_JVM_PERFORMANCE_OPTS": "-XX:+UseG1GC"}
    # A command that runs the broker's command, such as `prlimit`.
    launcher: Sequence[str] = ()

    def __init__(self, system, folder, extra, binary=BINARY):
        self.system, self.folder, self.binary = system, folder, binary
        self.port, controller = free_port(), free_port()
        self.data = folder + "/data"
        os.makedirs(folder)
        common = {
            "process.roles": "broker,controller", "node.id": 1,
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "log.dirs": self.data, "default.replication.factor": 1, "min.insync.replicas": 1,
            "offsets.topic.replication.factor": 1, "auto.create.topics.enable": "false",
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
        }
        if system == "millrace":
            common["millrace.durability"] = "page-cache"
        common.update(extra)
        self.properties = folder + "/server.properties"
        with open(self.properties, "w") as out:
            out.writelines(f"{key}={value}\n" for key, value in common.items())
        what = [binary] if system == "millrace" else [KIT + "/run-class", "kafka.tools.StorageTool"]
        what += ["format", "-t", self.cluster_id, "-c", self.properties]
        run(what)

    def start(self):
        if self.system == "millrace":
            command, env = [self.binary, "start", self.properties], dict(os.environ)
        else:
            command = [KIT + "/run-class", "kafka.Kafka", self.properties]
            log4j = f"-Dlog4j2.configurationFile={KIT}/server-log4j2.yaml"
            env = dict(os.environ, KAFKA_LOG4J_OPTS=log4j, **self.jvm)
        with open(self.folder + "/output", "a") as out:
            self.process = begin([*self.launcher, *command], stdout=out, stderr=out, env=env)

    def wait_serving(self, partitions=0):
        """Seconds until all partitions have a leader that answers where their logs end."""
        began = time.time()
        while left():
            if self.process.poll() is not None:
                raise SystemExit(self.describe_end())
            try:
                if serves(self.port, partitions):
                    return time.time() - began
            except (OSError, EOFError, struct.error):
                pass
            time.sleep(0.01)

    def describe_end(self) -> str:
        """Why its process has ended, for a reader who cannot open its files."""
        with open(self.folder + "/output", errors="replace") as output:
            last_lines = "".join(output.readlines()[-5:])
        return f"{self.system} ended with status {self.process.returncode}; {output.name} ends with:\n{last_lines}"

    def end(self, how=signal.SIGTERM):
        self.process.send_signal(how)
        try:
            self.process.wait(left())
        except subprocess.TimeoutExpired:
            raise Late from None

    def cpu(self):
        """Seconds of CPU that its process used."""
        stat = open(f"/proc/{self.process.pid}/stat").read().rsplit(")", 1)[1].split()
        return (int(stat[11]) + int(stat[12])) / TICK

    def memory(self):
        """Megabytes that its process holds itself now, and the most that it ever held."""
        with open(f"/proc/{self.process.pid}/status") as lines:
            found = dict(line.split(":", 1) for line in lines)
        return [int(found[name].split()[0]) / 1024 for name in ("RssAnon", "VmHWM")]

    def forget_peak(self):
        """The most that it ever held is counted from now on."""
        with open(f"/proc/{self.process.pid}/clear_refs", "w") as out:
            out.write("5")

    def create(self, topic, partitions, **configs):
        named = [f"{name.replace('_', '.')}={value}" for name, value in configs.items()]
        settings = [part for one in named for part in ("--config", one)]
        run([BINARY, "topics", "--bootstrap-server", f"127.0.0.1:{self.port}", "--create", "--topic",
             topic, "--partitions", str(partitions), "--replication-factor", "1", *settings])

    def set(self, topic, name, value):
        """Sets a property of a topic (IncrementalAlterConfigs 0)."""
        text = lambda value: struct.pack(">h", len(value)) + value.encode()
        config = text(name) + b"\0" + text(value)
        resource = b"\2" + text(topic) + struct.pack(">i", 1) + config
        answer = exchange(self.port, 44, 0, False, struct.pack(">i", 1) + resource + b"\0")
        if struct.unpack_from(">h", answer, 8)[0]:
            raise SystemExit(f"{name}={value} was refused: {answer!r}")

    def segments(self, topic):
        """Bytes of the segments of a topic, by the number of the partition and the base offset."""
        found = {}
        for folder in os.listdir(self.data):
            named = re.fullmatch(re.escape(topic) + r"-(\d+)", folder)
            if not named:
                continue
            try:
                names = os.listdir(f"{self.data}/{folder}")
            except FileNotFoundError:
                # The broker has deleted the partition meanwhile.
                continue
            for name in names:
                if name.endswith(".log"):
                    try:
                        size = os.stat(f"{self.data}/{folder}/{name}").st_size
                    except FileNotFoundError:
                        continue
                    found[int(named[1]), int(name[:-4])] = size
        return found

    def log_bytes(self, topic):
        return sum(self.segments(topic).values())

    def cleaned(self, topic):
        """Below which offsets a topic's logs are compacted, by partition."""
        if manifests := glob.glob(f"{self.data}/{topic}-[0-9]*/manifest"):
            printed = run([self.binary, "dump-log", "--files", ",".join(manifests), "-o", "json"])
            logs = map(json.loads, printed.splitlines())
            return {log["partition"]: log["compactedEndOffset"] for log in logs if "compactedEndOffset" in log}
        # Kafka, and Millrace up to 0.4.0.
        try:
            with open(self.data + "/cleaner-offset-checkpoint") as lines:
                found = [line.split() for line in lines]
        except FileNotFoundError:
            return {}
        return {int(line[1]): int(line[2]) for line in found if line[:1] == [topic]}


class Answer:
    """The fields of an answer without tagged fields, in their order."""

    def __init__(self, data: bytes) -> None:
        self.rest = io.BytesIO(data)

    def take(self, form: str) -> int:
        return struct.unpack(">" + form, self.rest.read(struct.calcsize(form)))[0]

    def text(self) -> str:
        return self.rest.read(max(self.take("h"), 0)).decode()

    def items(self) -> range:
        return range(self.take("i"))

    def numbers(self) -> list[int]:
        return [self.take("i") for _ in self.items()]


def exchange(port, key, version, flexible, body):
    """Sends one request, returns what follows the header of its answer."""
    head = struct.pack(">hhih", key, version, 7, 1) + b"f" + (b"\0" if flexible else b"")
    with socket.create_connection(("127.0.0.1", port), 30) as s:
        frame = head + body
        s.sendall(struct.pack(">i", len(frame)) + frame)
        data, wanted = b"", 4
        while len(data) < wanted:
            more = s.recv(1 << 20)
            if not more:
                raise EOFError
            data += more
            if len(data) >= 4:
                wanted = 4 + struct.unpack(">i", data[:4])[0]
    return data[8:]


def serves(port, partitions):
    """Whether the broker leads so many partitions of topics named figures-*, by Metadata 1, and
    answers ListOffsets 1 for the last of each topic."""
    answer = exchange(port, 3, 1, False, struct.pack(">i", -1))
    at = 0

    def take(form):
        nonlocal at
        values = struct.unpack_from(">" + form, answer, at)
        at += struct.calcsize(">" + form)
        return values[0]

    def text():
        nonlocal at
        size = take("h")
        found = answer[at:at + max(size, 0)]
        at += max(size, 0)
        return found.decode()

    for _ in range(take("i")):
        take("i"), text(), take("i"), text()
    take("i")
    led, topics = 0, []
    for _ in range(take("i")):
        take("h")
        name = text()
        take("b")
        count = take("i")
        for _ in range(count):
            error, _, leader = take("h"), take("i"), take("i")
            for _ in range(2):
                for _ in range(take("i")):
                    take("i")
            led += name.startswith("figures-") and error == 0 and leader == 1
        if name.startswith("figures-"):
            topics.append((name, count))
    if led < partitions:
        return False
    for name, count in topics:
        body = struct.pack(">iih", -1, 1, len(name)) + name.encode() + struct.pack(">i", count)
        body += b"".join(struct.pack(">iq", index, -1) for index in range(count))
        answer, at = exchange(port, 2, 1, False, body), 0
        take("i"), text()
        for _ in range(take("i")):
            _, error, _, _ = take("i"), take("h"), take("q"), take("q")
            if error:
                return False
    return True
