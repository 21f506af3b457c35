"""Services that end or fail, the commands that wait for that, and logs."""

import contextlib
import signal
import subprocess

from project import COMMAND_SECONDS, NEEDS_HEALTH, NEEDS_SUCCESS, check, idle, once, register

SCENARIOS = {}
follows = register(SCENARIOS)
# Long enough for a command to notice what must not end it.
QUIET_SECONDS = 4


def talker(word, **keys):
    return once(f"while echo {word}; do sleep 1; done", init=True, **keys)


def goes_on(p, child):
    with contextlib.suppress(subprocess.TimeoutExpired):
        p.stop(f"exits with {child.wait(QUIET_SECONDS)}")


def cascade(p):
    p.file(
        stays=idle(), ends=once("true", depends_on=["stays"]), fails=once("exit 77", depends_on={"ends": NEEDS_SUCCESS})
    )


@follows("TestCascadeStop")
def _(p):
    cascade(p)
    p.do("up --abort-on-container-exit")
    p.exited("stays", "ends")


@follows("TestCascadeFail")
def _(p):
    cascade(p)
    p.do("up --abort-on-container-failure", code=77)
    p.exited("stays", "ends", "fails")


@follows("TestCascadeIgnoresOneOffContainer")
def _(p):
    cascade(p)
    attached = p.begin("up --abort-on-container-exit --menu=false stays")
    p.soon(lambda: p.is_running("stays"), "stays does not run", attached)
    p.do("run --rm --no-deps stays true")
    goes_on(p, attached)
    p.running("stays")


@follows("TestAttachRestart")
def _(p):
    p.file(app=once("echo attempt; exit 1", deploy={"restart_policy": {"condition": "on-failure", "max_attempts": 2}}))
    attached = p.begin("--ansi=never up")
    p.soon(lambda: p.printed().count("attempt") == 3, "does not print three attempts", attached)


@follows("TestInitContainer")
def _(p):
    p.file(early=once("echo alpha"), late=once("echo omega", depends_on={"early": NEEDS_SUCCESS}))
    p.do("--ansi=never up --menu=false")
    p.expect(0 <= p.out.find("alpha") < p.out.find("omega"), "does not print both logs in their order")


@follows("TestStopWithDependenciesAttached")
def _(p):
    p.file(task=once("echo done-here", depends_on=["store"]), store=idle())
    p.do("up --attach-dependencies task --menu=false")
    p.prints("done-here")
    p.exited("task")


@follows("TestUpWait")
def _(p):
    p.file(seed=once("true"), app=idle(depends_on={"seed": NEEDS_SUCCESS}))
    p.do("up --wait -d")
    p.running("app")
    p.exited("seed")


@follows("TestUpWaitTimeout")
def _(p):
    p.file(app=idle(healthcheck=check("false", retries=3, start_period="1h")))
    p.do("up --wait --wait-timeout 10 -d", code=1)
    p.running("app")


def with_a_failure(p):
    p.file(store=idle(), fails=once("sleep 5; exit 23"), tests=idle(depends_on=["store"]))


@follows("TestUpExitCodeFrom")
def _(p):
    with_a_failure(p)
    p.do("up --menu=false --exit-code-from=fails fails", code=23)


@follows("TestUpExitCodeFromContainerKilled")
def _(p):
    with_a_failure(p)
    p.do("up --menu=false --exit-code-from=tests", code=128 + signal.SIGTERM)


@follows("TestStdoutStderr")
def _(p):
    p.write("talk.sh", "echo usual; echo alarming >&2\n")
    p.file(app=once("sh /talk.sh", init=True, volumes=["./talk.sh:/talk.sh"]))
    p.do("up --menu=false")
    p.prints("usual")
    p.blames("alarming")


@follows("TestExposeRange")
def _(p):
    p.file(app=once(expose=["7001-7003"]))
    p.do("up")
    p.exited("app")


@follows("TestUpContainerNameConflict")
def _(p):
    p.file(one=once("true", container_name="taken"), two=once("true", container_name="taken"))
    p.do("up", code=1)
    p.blames("taken")
    for service in ["one", "two"]:
        p.do("down")
        p.absent("one", "two")
        p.do(f"up {service}")
        p.exited(service)


@follows("TestUpServiceUnhealthy")
def _(p):
    p.file(store=idle(healthcheck=check("false", retries=3)), app=idle(depends_on={"store": NEEDS_HEALTH}))
    p.do("up -d", code=1)
    p.blames("store")
    p.unstarted("app")


@follows("TestUpWithDependencyExit")
def _(p):
    p.file(store=once("exit 1"), app=idle(depends_on={"store": NEEDS_HEALTH}))
    p.do("up -d", code=1)
    p.blames("store")
    p.unstarted("app")


@follows("TestUpWithDependencyNotRequired")
def _(p):
    p.file(task=once("true", depends_on={"store": {**NEEDS_HEALTH, "required": False}}), store=idle(profiles=["more"]))
    p.do("--profile more up -d")
    p.blames("store")
    p.soon(lambda: p.has_exited("task"), "task has not exited")


@follows("TestUpDependenciesNotStopped")
def _(p):
    p.file(path="other.yaml", stranger=idle())
    p.file(app=talker("chatter", depends_on=["store"]), store=idle())
    p.do("-f other.yaml up --wait --detach stranger")
    attached = p.begin("up --menu=false app")
    p.soon(lambda: "chatter" in p.printed(), "does not print the log", attached)
    attached.send_signal(signal.SIGINT)
    p.expect(attached.wait(COMMAND_SECONDS) in (0, 128 + signal.SIGINT), "fails after Ctrl-C")
    p.exited("app")
    p.running("store", "stranger")


@follows("TestUpProfile")
def _(p):
    p.file(task=once(profiles=["more"], depends_on=["seed"]), sibling=once(profiles=["more"]), seed=once())
    p.do("up task")
    p.exited("task", "seed")
    p.absent("sibling")


@follows("TestUpStopWithLogsMixed")
def _(p):
    p.file(ends=once("sleep 5"), stays=talker("chatter", pre_stop=[{"command": "echo farewell"}]))
    p.do("up --abort-on-container-exit")
    p.prints("chatter", "farewell")
    p.exited("ends", "stays")


def sleepers(p):
    p.file(short=once("sleep 6"), long=once("sleep 12"), endless=idle())
    p.do("up -d")


@follows("TestWaitOnFaster")
def _(p):
    sleepers(p)
    p.do("wait short")
    p.exited("short")
    p.running("endless")


@follows("TestWaitOnSlower")
def _(p):
    sleepers(p)
    p.do("wait long")
    p.exited("short", "long")
    p.running("endless")


@follows("TestWaitOnInfinity")
def _(p):
    sleepers(p)
    waiting = p.begin(f"-p {p.name} wait endless")
    p.soon(lambda: p.has_exited("short"), "short has not exited", waiting)
    goes_on(p, waiting)


@follows("TestWaitAndDrop")
def _(p):
    sleepers(p)
    p.do("wait --down-project short")
    p.absent("short", "long", "endless")


@follows("TestLocalComposeLogs")
def _(p):
    p.file(single=once("echo alpha"), double=once("echo omega", deploy={"replicas": 2}))
    p.do("up -d")
    p.soon(lambda: p.has_exited("double"), "double has not exited")
    for line in ["logs", "logs double single"]:
        p.do(line)
        p.prints("alpha", "omega")
    p.do("logs single")
    p.prints("alpha", but_not="omega")
    p.do("logs --index 2 double")
    p.expect(p.out.count("omega") == 1, "does not print one replica")


@follows("TestLocalComposeLogsFollow")
def _(p):
    p.file(first=once("echo alpha; exec sleep 86400", init=True), second=once("echo omega", deploy={"replicas": 2}))
    p.do("up -d first")
    following = p.begin(f"-p {p.name} logs -f")
    p.soon(lambda: "alpha" in p.printed(), "the log of first is missing", following)
    p.do("up -d")
    p.soon(lambda: "omega" in p.printed(), "the log of second is missing", following)
    p.do("up -d --scale first=2 first")
    p.soon(lambda: p.printed().count("alpha") == 2, "the log of the new replica is missing", following)


@follows("TestLocalComposeLargeLogs")
def _(p):
    p.file(app=once("seq 100000; echo omega"))
    p.do("up --abort-on-container-exit --menu=false")
    p.prints("omega")
