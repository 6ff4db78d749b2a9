"""What the kernel takes to replicate records, without a broker. No Millrace runs.

    tests/run figures floor [--seconds 5] [--folder DIR]

A producer sends to a leader over loopback. The leader writes what it got to a file, and passes it on to two followers.
They write it too and acknowledge, and then the leader does. Each is a process with one thread and one buffer, and
nothing is checked or synced. The figures are the CPU of the leader and the followers together.
"""
import argparse, os, resource, socket, tempfile, time
from collections.abc import Callable

ACKNOWLEDGEMENT = b"k"
# Name, bytes of a message, and messages a second. A flood has no rate.
LOADS = [("flood", 1_000_000, 0), ("light", 1_024, 300), ("steady", 1_024, 5_000)]


def connected_pair() -> tuple[socket.socket, socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        near = socket.create_connection(server.getsockname())
        far, _ = server.accept()
    for end in (near, far):
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return near, far


def replicate(source: socket.socket, followers: list[socket.socket], size: int, folder: str) -> None:
    """Serves messages of `size` bytes until the source has no more."""
    message = bytearray(size)
    with tempfile.TemporaryFile(dir=folder, buffering=0) as log:
        while source.recv_into(message, size, socket.MSG_WAITALL):
            for follower in followers:
                follower.sendall(message)
            log.write(message)
            for follower in followers:
                follower.recv(1)
            source.sendall(ACKNOWLEDGEMENT)
        for follower in followers:
            follower.shutdown(socket.SHUT_WR)
        # Freeing the file's pages is no part of the load.
        report_cpu(source)


def report_cpu(source: socket.socket) -> None:
    used = resource.getrusage(resource.RUSAGE_SELF)
    source.sendall(f"{used.ru_stime} {used.ru_utime}\n".encode())


def fork(work: Callable[[], None]) -> int:
    if not (child := os.fork()):
        try:
            work()
        finally:
            os._exit(0)
    return child


def produce(leader: socket.socket, size: int, rate: int, seconds: float) -> int:
    """Sends one message at a time, and returns how many were acknowledged."""
    message = os.urandom(size)
    began = time.monotonic()
    sent = 0
    while (elapsed := time.monotonic() - began) < seconds:
        if rate:
            time.sleep(max(sent / rate - elapsed, 0))
        leader.sendall(message)
        leader.recv(1)
        sent += 1
    leader.shutdown(socket.SHUT_WR)
    return sent


def measure(size: int, rate: int, seconds: float, folder: str) -> tuple[int, float, float]:
    """Messages, and seconds of CPU in the kernel and outside it."""
    to_leader, from_producer = connected_pair()
    to_first, at_first = connected_pair()
    to_second, at_second = connected_pair()
    children = [fork(lambda: replicate(from_producer, [to_first, to_second], size, folder)),
                fork(lambda: replicate(at_first, [], size, folder)),
                fork(lambda: replicate(at_second, [], size, folder))]
    messages = produce(to_leader, size, rate, seconds)
    # The leader reports first. By then it reads no more from its followers.
    reports = [end.makefile().readline().split() for end in (to_leader, to_first, to_second)]
    for child in children:
        os.waitpid(child, 0)
    return messages, sum(float(kernel) for kernel, _ in reports), sum(float(user) for _, user in reports)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--folder", default=tempfile.gettempdir())
    options = parser.parse_args()
    print("| load | unit | units a second | CPU in the kernel, µs a unit | CPU of Python, µs a unit |\n|---|---|---|---|---|")
    for name, size, rate in LOADS:
        messages, kernel, user = measure(size, rate, options.seconds, options.folder)
        print(f"| {name} | {'record' if rate else 'MB'} | {messages / options.seconds:,.0f} "
              f"| {kernel / messages * 1e6:,.0f} | {user / messages * 1e6:,.0f} |", flush=True)


main()
