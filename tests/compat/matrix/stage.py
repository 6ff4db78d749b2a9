"""One scenario's applications on a cluster, and the waits for them."""
import contextlib, json, os, time
from typing import Callable, Iterator, Sequence

from application import CLIENTS, RECORDS_PER_SECOND, Application
from brokers import Cluster, until
from verdict import Cause, Change

# Seconds after which an application that has not caught up counts as stuck. This is above every client's session timeout.
PATIENCE = 60


class Stage:
    def __init__(self, name: str, cluster: Cluster, drivers: dict[str, list[str]]) -> None:
        self.name = name
        self.cluster = cluster
        self.drivers = drivers
        self.folder = f"{cluster.folder}/{name}"
        self.topics = [f"{name}-{client}" for client in CLIENTS]
        self.applications: list[Application] = []
        self.changes: list[Change] = []
        os.makedirs(self.folder)

    def start(self, option: str = "defaults", topic: str | None = None, clients: list[str] = CLIENTS) -> None:
        """Starts the drivers, each on its own topic or all on one. They neither send nor consume yet."""
        for client in clients:
            own = f"{self.name}-{client}"
            command = [*self.drivers[client], client, self.cluster.bootstrap, topic or own, own, option]
            self.applications.append(Application(client, command, topic or own, own, self.folder))
        until("all drivers are ready", lambda: all(application.is_ready for application in self.applications))

    def start_flow(self, option: str = "defaults", replicas: int = 3, settings: Sequence[str] = ()) -> None:
        """Makes a topic for each application, and waits until records go through all of them."""
        self.cluster.create(self.topics, *settings, replicas=replicas)
        self.start(option)
        self.consume()
        self.send()
        self.catch_up()

    def send(self) -> None:
        for application in self.applications:
            application.start_sending()

    def consume(self, history: set[int] | None = None) -> None:
        for application in self.applications:
            application.report.history = history or set()
            application.tell("consume")

    @contextlib.contextmanager
    def change_of_leaders(self, cause: Cause = "move") -> Iterator[None]:
        began = time.monotonic()
        yield
        self.changes.append(Change(began, time.monotonic(), cause))

    def catch_up(self) -> None:
        """Waits until each application has got all that it has sent, and what it sends in the next half second."""
        more = RECORDS_PER_SECOND // 2
        counts = {application: len(application.report.sent) + more * application.is_sending
                  for application in self.applications}
        for application in self.wait_for(lambda application: application.has_caught_up(counts[application])):
            application.is_stuck = True

    def finish(self) -> None:
        """Catches up, ends the sending, and waits for the rest."""
        self.catch_up()
        for application in self.applications:
            application.stop_sending()
        self.catch_up()

    def wait_for_commits(self) -> None:
        """A group that does not commit what its consumer has got by now has an error: its library may hide it."""
        ends = {application: {record.partition: record.offset + 1 for record in list(application.report.received)}
                for application in self.applications}

        def has_committed(application: Application) -> bool:
            committed = self.cluster.committed(application.group) or {}
            return all(committed.get(partition, -1) >= end for partition, end in ends[application].items())

        for application in self.wait_for(has_committed):
            application.report.errors.append((time.monotonic(), "the group's offsets are not committed"))

    def wait_for(self, is_done: Callable[[Application], bool]) -> list[Application]:
        """Returns the applications that did not get there. Those that were stuck before get no time."""
        deadline = time.monotonic() + PATIENCE
        waiting = self.applications
        while waiting := [application for application in waiting if not is_done(application)]:
            if time.monotonic() > deadline or all(application.is_stuck for application in waiting):
                break
            time.sleep(0.1)
        return waiting

    def end(self) -> None:
        """Ends the drivers, and keeps all that the verdict rests on beside their logs."""
        for application in self.applications:
            application.end()
        with open(self.folder + "/reports.json", "w") as out:
            reports = [application.report for application in self.applications]
            json.dump({"changes": self.changes, "reports": reports}, out,
                      default=lambda value: sorted(value) if isinstance(value, set) else vars(value))
