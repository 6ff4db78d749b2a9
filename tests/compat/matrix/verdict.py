"""What is counted, what is put down to chance, and when Millrace has done worse than Kafka. README.md has the rules."""
import dataclasses
from typing import Literal

from application import Report, Sent

# In the order of the table. Rejoins are shown and not judged: what they cost is counted as `reread` or `errors`.
KINDS = ["failed", "errors", "missing", "doubled", "reread", "reordered", "stray", "rejoins"]
# The producers that are idempotent by default, and the one that never retries.
IDEMPOTENT = ["java", "franz-go", "kafka-python"]
WITHOUT_RETRIES = ["kafka-python-2.0"]
# The producers whose default is acks=1.
ACKS_ONE = ["sarama", "aiokafka", "kafka-python-2.0"]
# The consumer that hands a failed commit to its application.
WITH_COMMIT_ERRORS = ["kafka-go"]
# The consumers that follow a coordinator to another broker without joining again.
KEEP_THEIR_PLACE = ["java", "librdkafka", "franz-go"]
# Parts of the errors that kafka-go reports when it sends to a former leader.
OF_FORMER_LEADER = ["Not Leader For Partition", "connection refused", "connection reset", "broken pipe", "EOF"]
# Seconds after a change within which the other consumers have joined again.
REJOINING = 15.0
# Seconds in which a client has sent to each former leader, been refused, and asked for the new one.
LEARNING = 1.0
# Seconds in which kafka-go asks twice for Metadata. It asks at random times only, never after a refusal.
TWO_REFRESHES = 12.0
# Seconds between two heartbeats of kafka-go. Only a failed heartbeat makes it replace its connection to the coordinator.
HEARTBEAT = 3.0
# What kafka-go reports for a commit on the connection that it has closed itself. No broker sees such a commit.
ON_CLOSED_CONNECTION = "use of closed network connection"
# Seconds of deliveries that one commit in flight may stand for.
COMMITTING = 1.0

# In an outage no broker runs.
Cause = Literal["move", "stop", "kill", "outage"]
Counts = dict[str, int]
# For each kind, the numbers of the records concerned, once for each time. Errors and rejoins have -1.
Findings = dict[str, list[int]]


@dataclasses.dataclass
class Change:
    """A time in which the scenario made leaders change."""

    began: float
    ended: float
    cause: Cause

    def meets(self, sent: Sent, longer: float = 0) -> bool:
        """Whether the record was in flight: given to the producer, and not yet answered."""
        return sent.at <= self.ended + longer and sent.answered_at >= self.began


def findings(report: Report) -> Findings:
    found: Findings = {kind: [] for kind in KINDS}
    found["failed"] = [number for number, sent in enumerate(report.sent) if not sent.is_acknowledged]
    found["errors"] = [-1] * len(report.errors)
    found["rejoins"] = [-1] * (report.joins - 1)
    numbers: set[int] = set()
    places: set[tuple[int, int, int]] = set()
    previous: dict[int, int] = {}
    for record in report.received:
        place = (record.partition, record.offset, record.number)
        if place in places:
            found["reread"].append(record.number)
        elif record.number not in report.history and record.number not in range(len(report.sent)):
            found["stray"].append(record.number)
        elif record.number in numbers:
            found["doubled"].append(record.number)
        else:
            if record.number < previous.get(record.partition, -1):
                found["reordered"].append(record.number)
            previous[record.partition] = record.number
        numbers.add(record.number)
        places.add(place)
    acknowledged = {number for number, sent in enumerate(report.sent) if sent.is_acknowledged}
    found["missing"] = sorted((report.history | acknowledged) - numbers)
    return found


def count(report: Report) -> Counts:
    return {kind: len(numbers) for kind, numbers in findings(report).items()}


def by_chance(report: Report, changes: list[Change]) -> Counts:
    """How many of the findings no broker can prevent. Their number depends on the instant of a change."""
    found = findings(report)
    chance = dict.fromkeys(KINDS, 0)

    def refused(numbers: list[int]) -> int:
        records = [report.sent[number] for number in numbers if number < len(report.sent)]
        return sum(any(change.meets(sent, LEARNING) for change in changes) for sent in records)

    if report.client in WITHOUT_RETRIES:
        chance["failed"] = refused(found["failed"])
    if report.refreshes:
        chance["failed"] = sum(lacked_metadata(report, report.sent[number], changes) for number in found["failed"])
    if report.client not in IDEMPOTENT:
        chance["reordered"] = refused(found["reordered"])
        for number in set(found["doubled"]) & set(range(len(report.sent))):
            kills = sum(change.cause == "kill" and change.meets(report.sent[number]) for change in changes)
            chance["doubled"] += min(kills, found["doubled"].count(number))
    if found["rejoins"]:
        chance["reread"] = len(reread_since_change(report, changes))
    if report.client in WITH_COMMIT_ERRORS:
        chance["errors"] = min(len(found["errors"]), len(found["rejoins"]), len(changes))
    for outage in (change for change in changes if change.cause == "outage"):
        unconnected = sum(was_unconnected(report.client, at, error, outage) for at, error in report.errors)
        chance["errors"] = max(chance["errors"], unconnected)
    return chance


def was_unconnected(client: str, at: float, error: str, outage: Change) -> bool:
    """Whether a consumer reported this error before it could have a connection to the restarted broker."""
    awaits_heartbeat = client in WITH_COMMIT_ERRORS and ON_CLOSED_CONNECTION in error
    return outage.began <= at <= outage.ended + LEARNING + (HEARTBEAT if awaits_heartbeat else 0)


def lacked_metadata(report: Report, sent: Sent, changes: list[Change]) -> bool:
    """Whether a record failed after a broker's end, and the producer had got no Metadata since. `crowd` judges how often."""
    ends = [change.ended for change in changes if change.cause in ("stop", "kill")]
    latest_refresh = max((at for at in report.refreshes if at < sent.answered_at), default=0)
    if not any(error in (sent.failure or "") for error in OF_FORMER_LEADER):
        return False
    return any(latest_refresh < end < sent.answered_at < end + TWO_REFRESHES for end in ends)


def reread_since_change(report: Report, changes: list[Change]) -> set[tuple[int, int]]:
    """The places that were read again, and whose commit the latest change can have prevented."""
    first_at: dict[tuple[int, int], float] = {}
    places = set()
    for record in report.received:
        place = (record.partition, record.offset)
        latest = next((change for change in reversed(changes) if change.began <= record.at), None)
        if place in first_at and latest and (latest.cause == "outage" or report.client not in KEEP_THEIR_PLACE):
            if latest.began - COMMITTING <= first_at[place] <= latest.ended + REJOINING:
                places.add(place)
        first_at.setdefault(place, record.at)
    return places


def was_lost_in_hand_over(report: Report, number: int, changes: list[Change]) -> bool:
    """Whether only the leader had acknowledged the record, while leaders changed. A scenario with kills has acks=all."""
    if report.client not in ACKS_ONE or number >= len(report.sent) or any(change.cause == "kill" for change in changes):
        return False
    return any(change.cause != "outage" and change.meets(report.sent[number]) for change in changes)


def worse(report: Report, changes: list[Change], on_kafka: Counts) -> list[str]:
    """The kinds of which the application saw more than on Kafka."""
    seen = count(report)
    chance = by_chance(report, changes)
    limits = on_kafka | {"rejoins": seen["rejoins"]}
    if not all(was_lost_in_hand_over(report, number, changes) for number in findings(report)["missing"]):
        limits["missing"] = 0
    return [kind for kind in KINDS if seen[kind] - chance[kind] > limits[kind]]
