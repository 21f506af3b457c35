"""The verbs for what happens to the user, and what the manual allows each to cost."""

import time
from collections.abc import Collection

from model import Cluster, Impossible, Machine, Power, Project
from user import User, require

NOTICE_SECONDS = 20


class Faults(User):
    """A fault is open until `mend`, or until an action needs a calm cluster."""

    def mend(self, cluster: Cluster) -> None:
        cluster.is_calm = False
        self.mending.mend(cluster)

    def happens(self, cluster: Cluster, fault: str, event: str, machines: Collection[Machine] = ()) -> list[Project]:
        """Returns the projects whose data is on these machines."""
        self.laptop.note(event)
        cluster.is_calm = False
        hit = {project for machine in machines for project in self.checks.projects_on(cluster, machine)}
        for project in hit:
            project.last_fault = fault
        return list(hit)

    def switch_off(self, fault: str, hit: list[Project], *machines: Machine, is_clean: bool = False) -> None:
        """The provider copies each disk while it is off."""
        self.servers.switch_off(*machines, is_clean=is_clean)
        for machine in machines:
            self.servers.copy_disk(machine)
        for project in hit:
            if project.volume == "failover":
                project.endanger(fault)

    def reboot(self, cluster: Cluster, machine: str) -> None:
        target = self.machine(cluster, machine)
        self.happens(cluster, "a reboot", f"{target.address} reboots", [target])
        self.switch_off("a reboot", [], target, is_clean=True)
        self.servers.boot(target)

    def cut(self, cluster: Cluster, machine: str, wait: str) -> None:
        target = self.machine(cluster, machine)
        hit = self.happens(cluster, "a power cut", f"{target.address} loses its power, and {wait} s pass", [target])
        self.switch_off("a power cut", hit, target)
        time.sleep(int(wait))

    def blackout(self, cluster: Cluster) -> None:
        if cluster.has_store:
            self.await_snapshot(cluster)
        self.mending.mend(cluster)
        self.happens(cluster, "a blackout", "all machines lose their power", cluster.machines)
        self.switch_off("a blackout", [], *cluster.machines)

    def evict(self, cluster: Cluster, machine: str, fate: str) -> None:
        """In a calm cluster, a notice ends with a last backup or a move, and nothing is lost."""
        is_gone = fate == "gone"
        if is_gone:
            self.await_snapshot(cluster)
        target = self.machine(cluster, machine)
        concerned = self.checks.projects_on(cluster, target)
        before = {it: it.committed() for it in concerned}
        self.order(cluster, f"evict {target.node} --in {NOTICE_SECONDS}s", "evict", concerned=concerned)
        was_calm = cluster.is_calm
        end = "is gone" if is_gone else "loses its power"
        hit = self.happens(cluster, "a notice", f"{NOTICE_SECONDS} s later, {target.address} {end}", [target])
        time.sleep(NOTICE_SECONDS)
        self.switch_off("a notice", [] if was_calm else hit, target)
        for project, rows in before.items() if was_calm and cluster.has_store else ():
            project.safe, project.last_fault = rows, "a notice"
        if is_gone:
            self.servers.give_back(target)

    def lose(self, cluster: Cluster, machine: str) -> None:
        require(cluster.has_store, "there is no store")
        if len(cluster.running) < max(2, len(cluster.machines)) or cluster.machines_that_are(Power.GONE):
            self.await_snapshot(cluster)
        self.vanish(cluster, [self.machine(cluster, machine)])

    def lose_all(self, cluster: Cluster) -> None:
        self.await_snapshot(cluster)
        self.vanish(cluster, cluster.machines)

    def vanish(self, cluster: Cluster, machines: list[Machine]) -> None:
        self.servers.switch_off(*machines)
        event = f"{', '.join(it.address for it in machines)}: gone for good"
        for project in self.happens(cluster, "a lost machine", event, machines):
            project.endanger("a lost machine")
        for machine in machines:
            self.servers.give_back(machine)

    def roll_back_disk(self, cluster: Cluster, machine: str) -> None:
        """To the provider's copy. Over no backup, that looks like a power cut, and nobody can tell of the loss."""
        self.await_snapshot(cluster)
        candidates = (self.machine(cluster, machine), *cluster.machines)
        target = next((it for it in candidates if it.copied_at), None)
        if target is None or target.copied_at is None:
            raise Impossible("no disk was copied")
        self.servers.switch_off(target)
        event = f"{target.address} gets back the disk that it had when it was last off"
        for project in self.happens(cluster, "a rolled-back disk", event, [target]):
            project.endanger("a rolled-back disk", must_be_told=project.saved_at > target.copied_at)
        cluster.may_have_forked = True
        self.servers.roll_back_disk(target)
        self.mending.mend(cluster)

    def fill_disk(self, cluster: Cluster, machine: str, free: str, wait: str) -> None:
        target = self.machine(cluster, machine)
        self.happens(cluster, "a full disk", f"{free} % of the disk of {target.address} are left, and {wait} s pass")
        self.servers.fill_disk(target, int(free))
        time.sleep(int(wait))

    def break_store(self, cluster: Cluster, how: str, wait: str) -> None:
        require(cluster.has_store and not cluster.is_store_broken, "no store works")
        self.happens(cluster, "a failing store", f"the store is {how}, and {wait} s pass")
        self.servers.break_store(cluster, how)
        time.sleep(int(wait))

    def empty_store(self, cluster: Cluster) -> None:
        require(cluster.has_store, "there is no store")
        self.mending.mend(cluster)
        self.happens(cluster, "an emptied store", "somebody empties the store")
        self.servers.empty_store(cluster)
        for machine in cluster.machines:
            machine.copied_at = None
        for project in cluster.projects.values():
            project.safe, project.saves, project.replaced_at = frozenset(), [], time.time()
            if project.previous:
                project.previous.data = None
        self.mending.mend(cluster)
