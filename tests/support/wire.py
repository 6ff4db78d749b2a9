"""Kafka's requests and MQTT's packets by hand, since no stock client behaves as badly as the crowd must."""
import socket, struct, time
from collections.abc import Iterable

from single_broker import Answer

PASSWORD = "sesame"


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return struct.pack(">i", len(listed)) + b"".join(listed)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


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


def produce_request(topic: str, partitions: Iterable[int], one: bytes, acks: int = -1) -> bytes:
    data = array(struct.pack(">ii", index, len(one)) + one for index in partitions)
    return frame(0, 7, struct.pack(">hhi", -1, acks, 2000) + array([text(topic) + data]))


def fetch_request(topic: str, partitions: Iterable[int], wait_ms: int) -> bytes:
    """It opens a session, and reads from offset 0."""
    wanted = array(struct.pack(">iqqi", index, 0, -1, 50 << 20) for index in partitions)
    return frame(1, 7, struct.pack(">iiiibii", -1, wait_ms, 1, 50 << 20, 0, 0, 0) + array([text(topic) + wanted]) + array([]))


def share_fetch_request(member: str, partitions: int) -> bytes:
    """It opens a session for a topic that does not exist, and waits."""
    names = b"".join(varint(len(name) + 1) + name.encode() for name in ("jobs", member))
    wanted = varint(partitions + 1) + b"".join(struct.pack(">i", index) + b"\1\0" for index in range(partitions))
    return frame(78, 1, b"\0" + names + struct.pack(">iiiiii", 0, 600_000, 1, 1000, 1, 1) + b"\2" + b"t" * 16 + wanted + b"\0\1\0")


def commit_request(group: str, topic: str, partitions: int, metadata: str) -> bytes:
    offsets = array(struct.pack(">iq", index, 0) + text(metadata) for index in range(partitions))
    return frame(8, 2, text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1) + array([text(topic) + offsets]))


def first_error(answer: Answer) -> int:
    """The error of the first partition, in an answer to Produce or OffsetCommit."""
    answer.items(), answer.text(), answer.items(), answer.take("i")
    return answer.take("h")


def frame(key: int, version: int, body: bytes) -> bytes:
    head = struct.pack(">hhi", key, version, 1) + text("crowd")
    return struct.pack(">i", len(head) + len(body)) + head + body


def read_exactly(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (more := connection.recv(count - len(data))):
            raise ConnectionError("closed")
        data += more
    return data


def connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), 30)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


class Wire:
    """A connection that has logged in. All calls raise OSError when the broker closes it."""

    def __init__(self, port: int, user: str) -> None:
        self.socket = connect(port)
        self.call(frame(17, 1, text("PLAIN")))
        login = f"\0{user}\0{PASSWORD}".encode()
        if self.call(frame(36, 0, struct.pack(">i", len(login)) + login)).take("h"):
            raise ConnectionError("the login is refused")

    def receive(self) -> Answer:
        return Answer(read_exactly(self.socket, struct.unpack(">i", read_exactly(self.socket, 4))[0])[4:])

    def call(self, request: bytes) -> Answer:
        self.socket.sendall(request)
        return self.receive()

    def call_all(self, requests: list[bytes]) -> list[int]:
        """Sends some requests at once, and returns their first errors."""
        self.socket.sendall(b"".join(requests))
        return [first_error(self.receive()) for _ in requests]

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
