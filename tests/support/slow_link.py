"""A proxy on loopback that makes a server seem far away."""
import socket, threading, time
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue


def open_slow_link(port: int, server_port: int, round_trip_seconds: float) -> None:
    """Leads the connections of `port` to `server_port` for as long as this process runs."""
    listener = socket.create_server(("127.0.0.1", port))

    def accept() -> None:
        while True:
            client = listener.accept()[0]
            try:
                relay(client, socket.create_connection(("127.0.0.1", server_port)), round_trip_seconds)
            except OSError:
                client.close()

    in_background(accept)


def in_background(work: Callable[[], None]) -> None:
    def until_closed() -> None:
        with suppress(OSError):
            work()

    threading.Thread(target=until_closed, daemon=True).start()


def relay(client: socket.socket, server: socket.socket, round_trip_seconds: float) -> None:
    """Passes each request on after a round trip, and answers at once."""
    requests: SimpleQueue[tuple[float, bytes]] = SimpleQueue()

    def take() -> None:
        try:
            while data := client.recv(1 << 16):
                requests.put((time.monotonic() + round_trip_seconds, data))
        finally:
            requests.put((0, b""))

    def pass_on() -> None:
        for due, data in iter(requests.get, (0, b"")):
            time.sleep(max(0, due - time.monotonic()))
            server.sendall(data)
        server.shutdown(socket.SHUT_RDWR)

    def answer() -> None:
        buffer = memoryview(bytearray(1 << 19))
        while size := server.recv_into(buffer):
            client.sendall(buffer[:size])

    for end in (client, server):
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for work in (take, pass_on, answer):
        in_background(work)
