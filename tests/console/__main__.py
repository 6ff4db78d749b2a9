"""Drives the web console in headless Chromium against three real brokers. See README.md in this folder."""
import argparse, os, shutil, signal, sys, tempfile, time, traceback
from collections.abc import Callable
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

sys.path.insert(1, str(Path(__file__).resolve().parents[1] / "support"))
import changes, messages, mirroring, navigation, operations, policies, queues, schema_changes, schemas, search, trouble
from browser import Site, Tab
from cluster import PATIENCE_S, Cluster
from processes import DEADLINE, end_all

Case = Callable[[Tab, Cluster], None]
# The cases share one cluster, which those of `trouble` break.
CASES: list[Case] = [*navigation.CASES, *messages.CASES, *search.CASES, *changes.CASES,
                     *operations.CASES, *queues.CASES, *policies.CASES, *search.LATE_CASES, *schemas.CASES,
                     *schema_changes.CASES, *mirroring.CASES, *trouble.CASES]
FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update",
         "--disable-sync", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]


def passes(case: Case, tab: Tab, folder: str) -> bool:
    began, site, verdict = time.monotonic(), tab.site, "ok"
    try:
        case(tab, site.cluster)
        assert not site.errors, "the browser reported errors"
    except Exception:
        verdict = "FAILED"
        print(f"error at {tab.page.url}", *site.errors, traceback.format_exc(), sep="\n")
        tab.page.screenshot(path=f"{folder}/{case.__name__}.png")
    for context in site.browser.contexts[1:]:
        context.close()
    site.errors.clear()
    print(f"test {case.__name__} ({time.monotonic() - began:.1f} s) ... {verdict}", flush=True)
    return verdict == "ok"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", default=[""], help="run the cases whose names contain one of these")
    parser.add_argument("--assets", type=Path, help="serve this folder instead of the assets in the binary")
    parser.add_argument("--pictures", type=Path, help="save and audit each view in both themes")
    options = parser.parse_args()
    chromium = shutil.which(os.environ.get("CHROMIUM", "chromium"))
    if not chromium:
        sys.exit("chromium is missing: install it, or name the browser in CHROMIUM")
    cache = Path(os.environ.get("MILLRACE_TEST_CACHE", Path.home() / ".cache/millrace-tests"))
    axe = cache / "console-tools/node_modules/axe-core/axe.min.js"
    cases = [case for case in CASES if any(word in case.__name__ for word in options.words)]
    folder = tempfile.mkdtemp(prefix="millrace-console-")
    DEADLINE[0] = time.time() + 900
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    expect.set_options(timeout=PATIENCE_S * 1000)
    try:
        with sync_playwright() as playwright:
            browser = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
            site = Site(browser, Cluster(folder), axe, options.assets, options.pictures)
            tab = Tab(site, site.profile().new_page(), site.cluster.url)
            tab.log_in("admin")
            tab.titled("Overview")
            failed = sum(not passes(case, tab, folder) for case in cases)
    finally:
        end_all()
    print(f"test result: {'FAILED' if failed else 'ok'}. {len(cases) - failed} passed; {failed} failed")
    if failed:
        sys.exit(f"the brokers' logs and pictures of the failures are in {folder}")
    shutil.rmtree(folder)


main()
