"""Which upgrades the chart refuses while a pod is not ready. Part of `tests/run packages chart`."""
import re

from chart_logins import OPEN, Json, api_server, helm, rendered

NEW_IMAGE: Json = {"image": {"repository": "millrace", "tag": "new"}}
# The checksum of a pod whose template an earlier upgrade has changed.
OTHER = "other"

READY: Json = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
LAGGING: Json = {"phase": "Running", "conditions": [{"type": "Ready", "status": "False", "reason": "ContainersNotReady"}],
                 "containerStatuses": [{"state": {"running": {}}}]}
CRASHING: Json = LAGGING | {"containerStatuses": [{"state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}
PENDING: Json = {"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]}


def metadata(checksum: str) -> Json:
    """The pods of 0.5.0 have no checksum."""
    return {"annotations": {"checksum/pod": checksum}} if checksum else {}


def pod(status: Json, checksum: str, **more: str) -> Json:
    return {"metadata": metadata(checksum) | more, "status": status}


def release(checksum: str | None, pods: list[Json | None], maintenance: str = "") -> dict[str, Json]:
    """The objects of an installed release. `checksum` is that of its StatefulSet. None stands for a missing object."""
    objects: dict[str, Json] = {f"pods/kafka-{number}": found for number, found in enumerate(pods) if found}
    objects["configmaps/kafka"] = {"data": {"auth": "false", "replicas": str(len(pods)), "maintenance": maintenance}}
    if checksum is not None:
        objects["statefulsets/kafka"] = {"spec": {"replicas": len(pods), "template": {"metadata": metadata(checksum)}}}
    return objects


def check() -> None:
    [installed] = re.findall(r'checksum/pod: "(\w+)"', rendered(helm("template", OPEN)))
    ready, crashing = pod(READY, installed), pod(CRASHING, installed)
    first_down = release(installed, [crashing, ready, ready])
    stopped_at_last = release(OTHER, [ready, ready, pod(CRASHING, OTHER)])
    terminating = pod(READY, installed, deletionTimestamp="2027-01-01T00:00:00Z")

    refused: list[tuple[dict[str, Json], Json, str]] = [
        (first_down, NEW_IMAGE, r"ready pod kafka-2 while kafka-0 is not ready \(CrashLoopBackOff\)\. .*"
                                r"`kubectl --namespace shop describe pod kafka-0`.* --set 'ignoreUnreadyPods=\{0\}'"),
        (release(installed, [ready, terminating, None]), {"config": {"log.retention.hours": 1}},
         r"kafka-0 while kafka-1 is not ready \(Terminating\) and kafka-2 is not ready \(the pod does not exist\).*\{1,2\}"),
        (release(installed, [ready, crashing, pod(LAGGING, installed)]), {"podLabels": {"team": "shop"}, "ignoreUnreadyPods": [1]},
         r"kafka-0 while kafka-2 is not ready \(ContainersNotReady\).*\{1,2\}"),
        (release("", [pod(PENDING, ""), pod(READY, ""), pod(READY, "")]), {}, r"kafka-2 while kafka-0 is not ready \(Unschedulable\)"),
        # The earlier values again, but the stopped upgrade has already restarted the last pod.
        (release(OTHER, [ready, crashing, pod(READY, OTHER)]), {}, "kafka-2 while kafka-1 is not ready"),
        # The StatefulSet was deleted with --cascade=orphan.
        (release(None, [crashing, ready, ready]), NEW_IMAGE, "kafka-2 while kafka-0 is not ready"),
    ]
    allowed: dict[str, tuple[dict[str, Json], Json]] = {
        "all pods are ready, and one is added": (release(installed, [ready] * 3), NEW_IMAGE | {"replicas": 4}),
        "the template stays": (first_down, {"replicas": 4, "topics": [{"name": "orders"}]}),
        "a running upgrade is repeated": (release(installed, [pod(READY, OTHER), pod(LAGGING, OTHER), ready]), {}),
        "only the broken pod restarts": (release(OTHER, [pod(CRASHING, OTHER), ready, ready]), {}),
        "a stopped upgrade is corrected": (stopped_at_last, NEW_IMAGE),
        "no pod is ready": (release(installed, [crashing] * 3), NEW_IMAGE),
        "the broken pod is removed": (release(installed, [ready, ready, ready, crashing]), NEW_IMAGE),
        "maintenance begins": (first_down, NEW_IMAGE | {"maintenance": [0]}),
        "maintenance ends": (release(installed, [crashing, ready, ready], maintenance="0"), NEW_IMAGE),
        "the override names the pod": (first_down, NEW_IMAGE | {"ignoreUnreadyPods": [0]}),
    }
    for objects, values, message in refused:
        with api_server(objects) as options:
            done = helm("install", OPEN | values, *options)
        assert done.returncode == 1 and re.search(message, done.stderr), (message, done.stderr)
    for case, (objects, values) in allowed.items():
        with api_server(objects) as options:
            done = helm("install", OPEN | values, *options)
        assert done.returncode == 0, (case, done.stderr)
    print("ok: the chart refuses to restart a ready pod while another is not ready")
