"""What all verbs share: finding their targets, and running a command as a user would."""

from collections.abc import Collection
from itertools import count

import sites
from checks import Checks
from laptop import Result, within
from mending import COMMAND_SECONDS, Mending
from model import MACHINES_MAX, Cluster, Finding, Impossible, Machine, Power, Project

# While a fault is open, the user presses Ctrl-C after so long, mends the fault, and repeats the command.
TROUBLED_COMMAND_SECONDS = 25
# The model knows no state that goes back in time. So a fault that would cause that waits for a snapshot.
SNAPSHOT_INTERVAL = "5s"
SNAPSHOT_SECONDS = 90


def require(condition: object, why_not: str) -> None:
    if not condition:
        raise Impossible(why_not)


class User:
    def __init__(self, checks: Checks) -> None:
        self.checks, self.laptop, self.servers = checks, checks.laptop, checks.servers
        self.mending = Mending(checks)
        self.visitors: dict[Project, sites.Visitor] = {}
        self.version_names = (f"v{number}" for number in count(1))
        # How the present action names its cluster: by a `flag`, or by kubectl's current `context`.
        self.by = "flag"

    def project(self, cluster: Cluster, name: str) -> Project:
        require(name in cluster.projects, f"there is no project {name}")
        return cluster.projects[name]

    def machine(self, cluster: Cluster, which: str) -> Machine:
        """A running one: at that place in the list, or with that project's data. Lost ones are given up first."""
        if cluster.machines_that_are(Power.GONE) or not cluster.running:
            self.mending.mend(cluster)
        if which.isdigit():
            return cluster.running[(int(which) - 1) % len(cluster.running)]
        project = self.project(cluster, which)
        return next((it for it in cluster.running if self.servers.has_data(it, project)), cluster.running[0])

    def rent(self) -> Machine:
        machines = [it for cluster in self.checks.clusters.values() for it in cluster.machines]
        require(sum(it.power is not Power.GONE for it in machines) < MACHINES_MAX, "there are enough machines")
        return self.servers.rent()

    def attempt(self, cluster: Cluster, words: list[str], project: Project | None = None) -> Result:
        """With a flag, another cluster is the current one, if there is another."""
        others = [it for it in self.checks.clusters.values() if it is not cluster]
        self.laptop.use_context(others[0] if others and self.by == "flag" else cluster)
        if self.by == "flag":
            words = words + (
                ["--name", cluster.name] if words[1] in ("up", "remove") else ["--context", cluster.context]
            )
        is_troubled = cluster.is_store_broken or any(
            it.is_filled or it.power is not Power.ON for it in cluster.machines
        )
        seconds = TROUBLED_COMMAND_SECONDS if is_troubled else COMMAND_SECONDS
        return self.laptop.run(words, seconds, self.laptop.folder(cluster, project.name) if project else None)

    def order(
        self,
        cluster: Cluster,
        line: str,
        verb: str,
        project: Project | None = None,
        concerned: Collection[Project] = (),
        done: str | None = None,
    ) -> Result:
        """Runs a command until it works. A failure makes the user end all faults first.

        One that fails, but says `done`, is not repeated: the caller takes the remedies for what it has left undone.
        """
        words = ["kagero", *line.split()]
        if not cluster.running:
            self.mending.mend(cluster)
        with self.checks.bystanders(cluster, [project] if project else concerned, verb):
            result = self.attempt(cluster, words, project)
            if result.code != 0 and not cluster.is_calm:
                self.checks.knows_commands(result.text)
                if done and done in result.text:
                    return result
                self.mending.end_faults(cluster)
                result = self.attempt(cluster, words, project)
            return self.mending.insist(cluster, words, verb, result, lambda: self.attempt(cluster, words, project))

    def change_machines(self, cluster: Cluster, line: str, verb: str, max_pods: str | None = None) -> Result:
        """A `kagero up`, after which all machines are ready and serve all sites."""
        result = self.order(cluster, line, verb)
        self.checks.has_nodes(cluster, verb, result, max_pods)
        self.mending.mend(cluster)
        self.checks.serves(cluster, cluster.projects.values(), verb, result)
        return result

    def await_snapshot(self, cluster: Cluster) -> None:
        """Mends all faults, and waits until the store has the state."""
        require(cluster.has_store, "there is no store")
        self.mending.mend(cluster)
        revisions: list[int] = []

        def is_saved() -> bool:
            status = self.laptop.ask_cluster(cluster, "kagero", "status", "--output", "json").json()
            if not status:
                return False
            revisions.append(status["revision"])
            return bool(status["snapshots"]["time"]) and status["snapshots"]["revision"] >= revisions[0]

        if not within(SNAPSHOT_SECONDS, is_saved):
            raise Finding(3, "no problem, but the state is not saved", f"the store lacks the revision {revisions[:1]}")
