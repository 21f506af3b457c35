"""What one check works with: the cluster, its own `kagero ui` processes, and a browser's tab."""

import subprocess

from cluster import KAGERO, WAIT_SECONDS, Cluster
from playwright.sync_api import Browser, expect

expect.set_options(timeout=WAIT_SECONDS * 1000)


class Visit:
    def __init__(self, cluster: Cluster, browser: Browser) -> None:
        self.cluster = cluster
        self.commands: list[subprocess.Popen[str]] = []
        self.faults: list[str] = []
        self.page = browser.new_context(viewport={"width": 1360, "height": 850}).new_page()
        self.page.set_default_timeout(WAIT_SECONDS * 1000)
        self.page.on("pageerror", lambda error: self.faults.append(str(error.stack)))
        self.page.on("console", lambda line: "Security Policy" in line.text and self.faults.append(line.text))

    def serve(self, *flags: str, user: str = "", **variables: str) -> str:
        """Starts `kagero ui` for the node that the cluster asks, and returns the link."""
        command = [KAGERO, "ui", f"--kubeconfig={self.cluster.kubeconfig(*user.split())}", *flags]
        environment = self.cluster.environment | variables
        with (self.cluster.logs / "ui.log").open("a") as log:
            process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, env=environment)
        self.commands.append(process)
        link = process.stdout.readline().strip()
        assert link, "kagero ui printed no link; see ui.log"
        return link

    def open(self, *flags: str, user: str = "") -> str:
        link = self.serve(*flags, user=user)
        self.page.goto(link)
        return link

    def sees(self, selector: str, *texts: str) -> None:
        for text in texts:
            expect(self.page.locator(selector)).to_contain_text(text)

    def counts(self, selector: str, number: int) -> None:
        expect(self.page.locator(selector)).to_have_count(number)

    def shoot(self, name: str) -> None:
        self.page.screenshot(path=self.cluster.logs / f"{name}.png", full_page=True, animations="disabled")

    def close(self) -> None:
        self.page.context.close()
        for command in self.commands:
            command.kill()
            command.wait()
