"""Heavy but honest users: no limit of a node with 512 MiB refuses them. README.md lists the cases.

    MILLRACE_BIN                  the broker
    MILLRACE_TEST_FILTER=WORD     only the cases whose names contain WORD
    MILLRACE_TEST_SYSTEM=stock    runs the cases on stock Kafka or Mosquitto
"""
import os, resource, signal, sys, tempfile, time, traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import http_callers, kafka_links, kafka_state, mqtt_devices
from processes import DEADLINE, end_all
from small_node import IS_STOCK, Case, NoCounterpart

# Most cases wait for slow links, so several run at once. Each has its own node.
AT_ONCE = 2 if IS_STOCK else 4


def passes(case: Case) -> bool:
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="honest-") as folder:
        try:
            outcome = f"ok: {case(Path(folder))}"
        except NoCounterpart:
            outcome = "ok: only Millrace has this feature"
        except (Exception, SystemExit):
            logs = [line for output in Path(folder).glob("*/output") for line in output.read_text(errors="replace").splitlines()[-8:]]
            outcome = "\n".join(["FAILED", traceback.format_exc(), *logs])
    print(f"test {case.__name__} ({time.monotonic() - began:.0f} s) ... {outcome}", flush=True)
    return outcome.startswith("ok")


def main() -> bool:
    DEADLINE[0] = time.time() + 1100
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most_files, 65_536), most_files))
    cases = [case for module in (kafka_links, http_callers, mqtt_devices, kafka_state) for case in module.CASES
             if os.environ.get("MILLRACE_TEST_FILTER", "") in case.__name__]
    try:
        with ThreadPoolExecutor(AT_ONCE) as threads:
            results = list(threads.map(passes, cases))
    finally:
        end_all()
    print(f"test result: {'ok' if all(results) else 'FAILED'}. {results.count(True)} passed; {results.count(False)} failed")
    return all(results)


sys.exit(not main())
