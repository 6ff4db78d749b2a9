"""A tab of Chromium, used as a person would: by labels and roles. Any error of a page fails the case."""
import re
from dataclasses import dataclass, field
from pathlib import Path

from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Locator, Page, expect

from cluster import PASSWORD, Cluster, until


@dataclass
class Site:
    """What all tabs share."""
    browser: Browser
    cluster: Cluster
    axe: Path
    assets: Path | None
    pictures: Path | None
    errors: list[str] = field(default_factory=list)

    def profile(self) -> BrowserContext:
        """Cookies and storage of its own. Its zone is 5:30 hours ahead of UTC."""
        context = self.browser.new_context(
            viewport={"width": 1360, "height": 860}, timezone_id="Asia/Kolkata", reduced_motion="reduce",
            permissions=["clipboard-read", "clipboard-write"])
        if assets := self.assets:
            context.route("**/assets/**", lambda route: route.fulfill(path=assets / route.request.url.split("/assets/")[1]))
        return context


class Tab:
    def __init__(self, site: Site, page: Page, url: str) -> None:
        self.site, self.page = site, page
        self.main, self.dialog = page.locator("main"), page.locator("dialog[open]")
        self.rows = page.locator("main tbody tr")
        page.on("pageerror", lambda error: site.errors.append(f"{error} {error.stack}"))
        page.on("console", self.note)
        page.goto(url)

    def note(self, message: ConsoleMessage) -> None:
        """Chromium itself logs each refusal of the API. The cases check how pages show those."""
        text, url = message.text, message.location["url"]
        refusal = text.startswith("Failed to load resource") and "/api/" in url
        # Chromium asks for the tab's icon after each change of the URL, also if a case has killed the broker.
        icon = "net::" in text and url.endswith("/logo.svg")
        if message.type in ("error", "warning") and not (refusal or icon):
            self.site.errors.append(f"{url}: {text}")

    def other(self, url: str) -> "Tab":
        """The browser of another person."""
        return Tab(self.site, self.site.profile().new_page(), url)

    def log_in(self, user: str, password: str = PASSWORD) -> None:
        self.choose("Mechanism", "SCRAM-SHA-256")
        self.fill({"User": user, "Password": password})
        self.page.keyboard.press("Enter")

    def go(self, route: str) -> None:
        """Opens a route anew, and waits until its page is drawn."""
        self.page.evaluate("""route => new Promise(done => {
            history.replaceState(null, "", "#");
            addEventListener("hashchange", () => done(), { once: true });
            location.hash = "/" + route;
        })""", route)
        self.settle()

    def revisit(self, route: str, text: str) -> None:
        """Opens a route until it shows a change that is on its way to the broker."""
        def shown() -> bool:
            self.go(route)
            return text in self.main.inner_text()
        until(f"the page shows {text}", shown)

    def settle(self) -> None:
        """Waits until no page, table or form is loading."""
        self.page.evaluate("""async () => {
            const deadline = Date.now() + 30000;
            while (document.querySelector("[aria-busy], .skeleton") || !document.querySelector("h1")) {
                if (Date.now() > deadline) throw new Error("the page is still loading");
                await new Promise(done => setTimeout(done, 5));
            }
        }""")

    @property
    def front(self) -> Locator:
        """The open dialog, or else the page."""
        return self.page.locator("dialog[open], body:not(:has(dialog[open]))")

    def field(self, label: str) -> Locator:
        return self.front.get_by_label(label, exact=True)

    def fill(self, values: dict[str, str]) -> None:
        for label, value in values.items():
            self.field(label).fill(value)

    def choose(self, label: str, choice: str) -> None:
        self.field(label).select_option(label=choice)

    def button(self, name: str) -> Locator:
        return self.front.get_by_role("button", name=name, exact=True)

    def click(self, name: str) -> None:
        self.button(name).click()

    def confirm(self, verb: str, toast: str) -> None:
        """Sends the open dialog, and waits for its success."""
        self.click(verb)
        expect(self.dialog).to_have_count(0)
        expect(self.page.locator(".toasts")).to_contain_text(toast)
        self.settle()

    def follow(self, name: str) -> None:
        self.main.get_by_role("link", name=name, exact=True).first.click()

    def press(self, *keys: str) -> None:
        for key in keys:
            self.page.keyboard.press(key)

    def shows(self, *texts: str | re.Pattern[str]) -> None:
        for text in texts:
            expect(self.front).to_contain_text(text)

    def titled(self, title: str) -> None:
        expect(self.page.locator("h1")).to_have_text(title)

    def column(self, number: int) -> Locator:
        return self.rows.locator(f"td:nth-child({number})")

    def audit(self) -> None:
        """Holds the view against axe-core's rules for WCAG 2.1 AA."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(self.site.axe.read_text() + ";0")
        found = self.page.evaluate("""async () => {
            const options = { runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"],
                              preload: false, resultTypes: ["violations"] };
            const { violations } = await axe.run({ exclude: ["tbody tr:nth-child(n+4)"] }, options);
            return violations.map(({ id, nodes }) => [id, nodes[0].html, nodes[0].failureSummary]);
        }""")
        assert not found, f"{self.page.url}: {found}"

    def picture(self, name: str) -> None:
        """With --pictures, saves and audits the view in both themes."""
        if not self.site.pictures:
            return
        for dark in (True, False):
            self.page.emulate_media(color_scheme="dark" if dark else "light")
            self.page.screenshot(path=self.site.pictures / f"{name}-{'dark' if dark else 'light'}.png", caret="initial")
            self.audit()
