"""MQTT devices on bare sockets, which cost the machine little."""
import socket


def packet(first: int, body: bytes) -> bytes:
    assert len(body) < 128
    return bytes([first, len(body)]) + body


def text(value: str) -> bytes:
    return len(value).to_bytes(2, "big") + value.encode()


def receive(connection: socket.socket, length: int) -> bytes:
    received = b""
    while len(received) < length:
        if not (more := connection.recv(length - len(received))):
            raise EOFError("the MQTT broker has closed the connection")
        received += more
    return received


def connect(port: int, client_id: str) -> socket.socket:
    """A device of version 3.1.1."""
    connection = socket.create_connection(("127.0.0.1", port), 60)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(packet(0x10, text("MQTT") + b"\4\2\x0e\x10" + text(client_id)))
    assert receive(connection, 4) == b"\x20\2\0\0"
    return connection
