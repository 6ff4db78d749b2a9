"""A client of MQTT that sends exactly the packets of a case."""
import socket

from wire import text, varint

PING, PONG = b"\xc0\0", 0xD0
PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK = 0x40, 0x50, 0x62, 0x70, 0x90


def packet(first: int, body: bytes) -> bytes:
    return bytes([first]) + varint(len(body)) + body


def subscribe(*filters: str, qos: int = 0) -> bytes:
    return packet(0x82, b"\0\1" + b"".join(text(wanted) + bytes([qos]) for wanted in filters))


def publish(name: str, value: bytes, qos: int = 0, number: int = 1, retain: bool = False) -> bytes:
    return packet(0x30 | qos << 1 | retain, text(name) + (number.to_bytes(2, "big") if qos else b"") + value)


class Device:
    """A device that has connected by version 3.1.1, or by the packet `connect`."""

    def __init__(self, port: int, client_id: str = "", will: str = "", keep_alive: int = 0, connect: bytes = b"") -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), 90)
        self.input = self.socket.makefile("rb")
        flags, rest = (b"\6", text(will) + text("gone")) if will else (b"\2", b"")
        self.send(connect or packet(0x10, b"\0\4MQTT\4" + flags + keep_alive.to_bytes(2, "big") + text(client_id) + rest))
        first, body = self.next()
        assert (first, body[:2]) == (0x20, b"\0\0"), f"CONNECT got {body!r}"

    def send(self, packets: bytes) -> None:
        self.socket.sendall(packets)

    def read(self, size: int) -> bytes:
        if len(data := self.input.read(size)) < size:
            raise ConnectionError("the broker has closed the connection")
        return data

    def next(self) -> tuple[int, bytes]:
        """The first byte and the body of the next packet."""
        first, size, shift = self.read(1)[0], 0, 0
        while (digit := self.read(1)[0]) > 127:
            size, shift = size | (digit & 127) << shift, shift + 7
        return first, self.read(size | digit << shift)

    def subscribe(self, *filters: str, qos: int = 0) -> "Device":
        self.send(subscribe(*filters, qos=qos))
        assert self.next() == (SUBACK, b"\0\1" + bytes([qos]) * len(filters))
        return self

    def publish(self, messages: list[tuple[str, bytes]], retain: bool = False) -> None:
        """Sends all with QoS 1, and then waits for the acknowledgements."""
        self.send(b"".join(publish(name, value, 1, number, retain) for number, (name, value) in enumerate(messages, 1)))
        assert all(self.next()[0] == PUBACK for _ in messages)

    def retain(self, name: str, value: bytes) -> None:
        self.publish([(name, value)], retain=True)

    def message(self) -> tuple[str, bytes]:
        """The next message, which is acknowledged if it has QoS 1. Answers to pings are skipped."""
        while (found := self.next())[0] == PONG:
            pass
        first, body = found
        assert first >> 4 == 3, f"{first:#x} is no PUBLISH"
        end = 2 + int.from_bytes(body[:2], "big")
        if first & 2:
            self.send(packet(PUBACK, body[end:end + 2]))
        return body[2:end].decode(), body[end + (first & 2):]

    def close(self) -> None:
        self.input.close()
        self.socket.close()
