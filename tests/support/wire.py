"""Kafka's requests and MQTT's packets by hand, for loads that no stock client makes quickly enough, or makes at all."""
import gzip, socket, struct, time
from collections.abc import Callable, Iterable

from single_broker import Answer

PASSWORD = "sesame"
ErrorReader = Callable[[Answer], int]


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return struct.pack(">i", len(listed)) + b"".join(listed)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def compact(value: str) -> bytes:
    return varint(len(value) + 1) + value.encode()


def crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def record(delta: int, value: bytes) -> bytes:
    body = b"\0\0" + varint(2 * delta) + b"\1" + varint(2 * len(value)) + value + b"\0"
    return varint(2 * len(body)) + body


def batch(records: bytes, count: int, codec: int = 0, producer: int = -1) -> bytes:
    now, first = int(time.time() * 1000), 0 if producer >= 0 else -1
    checked = struct.pack(">hiqqqhii", codec, count - 1, now, now, producer, first, first, count) + records
    crc = 0xFFFFFFFF
    for byte in checked:
        crc = CRC_TABLE[(crc ^ byte) & 255] ^ crc >> 8
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc ^ 0xFFFFFFFF) + checked


def dense_batch() -> bytes:
    """It has 100,000 records, and 10 MB when it is decompressed."""
    records = b"".join(record(number, b"%02d" % (number % 50) * 45) for number in range(100_000))
    return batch(gzip.compress(records), 100_000, codec=1)


def produce_request(topic: str, partitions: Iterable[int], one: bytes, acks: int = -1, timeout_ms: int = 2000) -> bytes:
    data = array(struct.pack(">ii", index, len(one)) + one for index in partitions)
    return frame(0, 7, struct.pack(">hhi", -1, acks, timeout_ms) + array([text(topic) + data]))


def fetch_request(topic: str, partitions: Iterable[int], wait_ms: int, opens_session: bool = True) -> bytes:
    """It reads from offset 0."""
    wanted = array(struct.pack(">iqqi", index, 0, -1, 50 << 20) for index in partitions)
    return frame(1, 7, struct.pack(">iiiibii", -1, wait_ms, 1, 50 << 20, 0, 0, 0 if opens_session else -1) + array([text(topic) + wanted]) + array([]))


def share_fetch_request(member: str, partitions: int, wait_ms: int = 600_000, topic_id: bytes = b"t" * 16) -> bytes:
    """It opens a session, by default for a topic that does not exist."""
    names = compact("jobs") + compact(member)
    wanted = varint(partitions + 1) + b"".join(struct.pack(">i", index) + b"\1\0" for index in range(partitions))
    return frame(78, 1, b"\0" + names + struct.pack(">iiiiii", 0, wait_ms, 1, 1000, 1, 1) + b"\2" + topic_id + wanted + b"\0\1\0")


def commit_request(group: str, topic: str, partitions: int, metadata: str) -> bytes:
    offsets = array(struct.pack(">iq", index, 0) + text(metadata) for index in range(partitions))
    return frame(8, 2, text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1) + array([text(topic) + offsets]))


def join_request(group: str, topic: str) -> bytes:
    """The first ConsumerGroupHeartbeat of a member."""
    names = compact(group) + compact("m" * 22) + struct.pack(">i", 0) + b"\0\0"
    return frame(68, 0, b"\0" + names + struct.pack(">i", 300_000) + b"\2" + compact(topic) + b"\0\1\0")


def init_producer_request(transactional_id: str) -> bytes:
    return frame(22, 1, text(transactional_id) + struct.pack(">i", 60_000))


def top_error(answer: Answer) -> int:
    """The error that follows the throttle time, as in an answer to InitProducerId or Fetch."""
    answer.take("i")
    return answer.take("h")


def flexible_error(answer: Answer) -> int:
    """As `top_error`, behind a header with tagged fields."""
    answer.take("b")
    return top_error(answer)


def first_error(answer: Answer) -> int:
    """The error of the first partition, in an answer to Produce or OffsetCommit."""
    answer.items(), answer.text(), answer.items(), answer.take("i")
    return answer.take("h")


def frame(key: int, version: int, body: bytes) -> bytes:
    head = struct.pack(">hhi", key, version, 1) + text("crowd")
    return struct.pack(">i", len(head) + len(body)) + head + body


def read_exactly(connection: socket.socket, count: int) -> bytes:
    data = bytearray()
    while len(data) < count:
        if not (more := connection.recv(min(count - len(data), 1 << 20))):
            raise ConnectionError("closed")
        data += more
    return bytes(data)


def connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), 30)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


class Wire:
    """A connection that has logged in, if it has a user. All calls raise OSError when the broker closes it."""

    def __init__(self, port: int, user: str | None = None) -> None:
        self.socket = connect(port)
        if user is None:
            return
        self.call(frame(17, 1, text("PLAIN")))
        login = f"\0{user}\0{PASSWORD}".encode()
        if self.call(frame(36, 0, struct.pack(">i", len(login)) + login)).take("h"):
            raise ConnectionError("the login is refused")

    def receive(self) -> Answer:
        return Answer(read_exactly(self.socket, struct.unpack(">i", read_exactly(self.socket, 4))[0])[4:])

    def call(self, request: bytes) -> Answer:
        self.socket.sendall(request)
        return self.receive()

    def call_all(self, requests: list[bytes], error_of: ErrorReader = first_error) -> list[int]:
        """Sends some requests at once, and returns their first errors."""
        self.socket.sendall(b"".join(requests))
        return [error_of(self.receive()) for _ in requests]

    def leader_and_isr(self, topic: str) -> tuple[int, list[int]]:
        answer = self.call(frame(3, 1, array([text(topic)])))
        for _ in answer.items():
            answer.take("i"), answer.text(), answer.take("i"), answer.text()
        answer.take("i"), answer.items(), answer.take("h"), answer.text(), answer.take("b")
        if not answer.items():
            return -1, []
        _, _, leader, _ = answer.take("h"), answer.take("i"), answer.take("i"), answer.numbers()
        return leader, sorted(answer.numbers())


def publish(connection: socket.socket, user: str) -> bool:
    """Logs a device in, and says whether its message of QoS 1 was acknowledged."""
    greeting = text("MQTT") + b"\4\xc2\0\0" + text(user) + text(user) + text(PASSWORD)
    connection.sendall(b"\x10" + varint(len(greeting)) + greeting)
    if read_exactly(connection, 4)[3]:
        return False
    message = text("meter") + b"\0\1reading"
    connection.sendall(b"\x32" + varint(len(message)) + message)
    return read_exactly(connection, 4)[0] == 0x40
