"""Services come, stop, start, scale and go."""

import json

from project import NEEDS_HEALTH, check, idle, once, register, server

SCENARIOS = {}
follows = register(SCENARIOS)
# Ends at once, but stays when the same container starts again.
SECOND_TIME_STAYS = "[ -f /tmp/ran ] && exec sleep 86400; touch /tmp/ran"


def pair(p):
    p.file(left=idle(), right=idle())
    p.do("up -d")
    p.running("left", "right")


def marked(p, *services):
    """Leaves a file outside any volume, which only the same container has. Returns the check for it."""
    for service in services:
        p.inside(service, "touch /tmp/mark")

    def are_the_same():
        for service in services:
            p.running(service)
            p.expect(p.inside(service, "ls /tmp/mark") is not None, f"{service} has another container")

    return are_the_same


@follows("TestLocalComposeUp")
def _(p):
    p.file(front=server(ports=["80"], healthcheck=check("true")), store=idle())
    p.do("up -d")
    p.do(f"-p {p.name} ps")
    p.prints("front")
    p.do(f"-p {p.name} port front 80")
    p.serves(int(p.out.rsplit(":", 1)[1]))
    p.do(f"-p {p.name} top")
    p.prints("PID", "httpd -f", "sleep 86400")
    p.do(f"-p {p.name} ps")
    p.prints("(healthy)")
    p.do(f"-p {p.name} images")
    p.prints("front", "store", "plain")
    p.do(f"-p {p.name} down front")
    p.absent("front")
    p.running("store")
    p.do(f"-p {p.name} down")
    p.absent("store")


@follows("TestDownComposefileInParentFolder")
def _(p):
    p.file(app=idle())
    p.write(f"{p.name}/empty", "")
    p.do(f"--project-directory {p.name} up -d")
    p.running("app")
    p.do(f"-p {p.name} down", within="..")
    p.absent("app")


@follows("TestRm")
def _(p):
    pair(p)
    p.do("rm --stop --force left")
    p.absent("left")
    p.running("right")
    p.do("up -d")
    p.running("left")
    p.do("rm --stop --force")
    p.absent("left", "right")


@follows("TestRemoveOrphaned")
def _(p):
    pair(p)
    p.do("down --remove-orphans left")
    p.absent("left")
    p.running("right")


@follows("TestPs")
def _(p):
    p.file(inner=idle(expose=["80", "443"]), outer=server(ports=[f"127.0.0.1:{p.port}:80"]))
    p.do("up -d --yes")
    p.do("ps")
    p.expect(len(p.out.splitlines()) == 3, "does not list two services")
    p.prints(f"127.0.0.1:{p.port}")
    p.do("ps --format json")
    rows = {row["Service"]: row for row in map(json.loads, p.out.splitlines())}
    p.expect({row.get("Project") for row in rows.values()} == {p.name}, "does not name the project")
    for service, expected in {"inner": {(80, 0), (443, 0)}, "outer": {(80, p.port)}}.items():
        ports = {(it["TargetPort"], it["PublishedPort"]) for it in rows.get(service, {}).get("Publishers", [])}
        p.expect(ports == expected, f"lists the ports {ports} of {service}")
    p.do(f"-p {p.name} stop")
    for line, count in {"ps": 1, "ps --all": 3}.items():
        p.do(line)
        p.expect(len(p.out.splitlines()) == count, f"does not print {count} lines")
    p.do("ps inner")
    p.do("ps nobody", code=1)
    p.blames("nobody")


@follows("TestEventsUnknownService")
def _(p):
    p.file(app=idle())
    p.do("events nobody", code=1)
    p.blames("nobody")


@follows("TestPause")
def _(p):
    p.file(clock=once("while sleep 0.1; do echo tick; done", init=True), other=idle())
    p.do("up -d")
    p.do("pause clock")
    p.do("ps clock")
    p.prints("paused")
    p.running("other")
    p.do("unpause clock")
    p.kept("clock", "other")


@follows("TestPauseServiceNotRunning")
def _(p):
    p.file(app=idle())
    p.do("pause app")


@follows("TestPauseServiceAlreadyPaused")
def _(p):
    pair(p)
    p.do("pause left")
    p.do("pause left", code=1)


@follows("TestPauseServiceDoesNotExist")
def _(p):
    p.file(app=idle())
    p.do("pause nobody", code=1)
    p.blames("nobody")


def with_profile(p):
    p.file(usual=idle(), extra=idle(profiles=["more"]))


@follows("TestExplicitProfileUsage")
def _(p):
    with_profile(p)
    p.do("--profile more up -d")
    are_the_same = marked(p, "usual", "extra")
    p.do("--profile more stop")
    p.exited("usual", "extra")
    for verb in ["start", "restart"]:
        p.do(f"--profile more {verb}")
        are_the_same()
    p.do("--profile more down")
    p.absent("usual", "extra")


@follows("TestNoProfileUsage")
def _(p):
    with_profile(p)
    p.do("up -d")
    is_the_same = marked(p, "usual")
    p.do("stop")
    p.exited("usual")
    for verb in ["start", "restart"]:
        p.do(verb)
        is_the_same()
        p.absent("extra")
    p.do("down")
    p.absent("usual")


@follows("TestActiveProfileViaTargetedService")
def _(p):
    with_profile(p)
    p.do("up -d extra")
    is_the_same = marked(p, "extra")
    p.do("stop extra")
    p.exited("extra")
    for line in ["start extra", "restart"]:
        p.do(line)
        is_the_same()
        p.absent("usual")


@follows("TestDotEnvProfileUsage")
def _(p):
    with_profile(p)
    p.write(".env", "COMPOSE_PROFILES=more\n")
    p.do("up -d")
    p.running("usual", "extra")


@follows("TestRecreateWithNoDeps")
def _(p):
    p.file(app=idle(depends_on={"store": NEEDS_HEALTH}), store=idle(healthcheck=check("true")))
    p.do("up -d --wait")
    p.healthy("store")
    p.do("up -d --force-recreate --no-deps app")
    p.running("app")
    p.replaced("app")
    p.kept("store")


@follows("TestRestart")
def _(p):
    p.file(app=once(SECOND_TIME_STAYS, init=True))
    p.do("up -d")
    p.soon(lambda: p.has_exited("app"), "app has not exited")
    p.do("restart")
    p.expect(p.is_running("app"), "app has another container")


@follows("TestRestartWithDependencies")
def _(p):
    p.file(
        store=idle(healthcheck=check("true"), labels={"day": "${DAY:-1}"}),
        follower=idle(depends_on={"store": {**NEEDS_HEALTH, "restart": True}}),
        bystander=idle(depends_on={"store": NEEDS_HEALTH}),
    )
    p.do("up -d")
    for line, day in [("restart store", "1"), ("up -d", "2")]:
        p.do(line, DAY=day)
        p.healthy("store")
        p.replaced("store", "follower")
        p.kept("bystander")


@follows("TestRestartWithProfiles")
def _(p):
    p.file(usual=once(SECOND_TIME_STAYS, init=True), extra=once(SECOND_TIME_STAYS, init=True, profiles=["more"]))
    p.do("--profile more up -d")
    p.do("restart extra")
    p.replaced("extra")


def scalable(p):
    p.file(
        api=idle(depends_on=["store"]),
        store=idle(environment=["DAY"]),
        front=idle(deploy={"replicas": 2}),
        spare=idle(deploy={"replicas": 0}),
    )


@follows("TestScaleBasicCases")
def _(p):
    scalable(p)
    p.do("up -d")
    p.replicas(api=1, store=1, front=2, spare=0)
    for counts in [{"spare": 2}, {"front": 3, "api": 2}, {"spare": 1}, {"spare": 0}, {"front": 2, "api": 1}]:
        p.do("scale " + " ".join(f"{service}={count}" for service, count in counts.items()))
        p.replicas(**counts)


@follows("TestScaleWithDepsCases")
def _(p):
    scalable(p)
    p.do("up -d --scale store=2")
    p.replicas(store=2)
    p.do("scale --no-deps api=2")
    p.replicas(api=2, store=2)
    p.do("scale api=2")
    p.replicas(api=2, store=1)


@follows("TestScaleUpAndDownPreserveContainerNumber")
def _(p):
    scalable(p)
    p.do("up -d --scale store=2 store")
    p.replicas(store=2)
    for count in [1, 2]:
        p.do(f"up -d --scale store={count} store")
        p.replicas(store=count)
        p.kept("store")


@follows("TestScaleDownRemovesObsolete")
def _(p):
    scalable(p)
    p.do("up -d store")
    for count in [2, 1]:
        p.do(f"up -d --scale store={count} store", DAY="2")
        p.replicas(store=count)
    p.expect(p.inside("store", "sh -c 'echo $DAY'") == "2\n", "the outdated container stays")


@follows("TestScaleDoesntRecreate")
def _(p):
    p.file(app=idle())
    p.do("up -d")
    p.do("up --scale app=2 -d")
    p.replicas(app=2)
    p.kept("app")


@follows("TestStartStop")
def _(p):
    pair(p)
    are_the_same, entry = marked(p, "left", "right"), f'"Name":"{p.name}"'
    p.do("ls --format json")
    p.prints(entry)
    p.do("stop")
    p.exited("left", "right")
    p.do("ls --format json")
    p.prints(but_not=entry)
    p.do("ls --all --format json")
    p.prints(entry)
    p.do("start")
    are_the_same()


@follows("TestStartStopWithDependencies")
def _(p):
    p.file(app=idle(depends_on=["store"]), store=idle())
    p.do("up -d")
    are_the_same = marked(p, "app", "store")
    p.do("stop app")
    p.exited("app")
    p.running("store")
    p.do("stop")
    p.exited("app", "store")
    p.do("start app")
    are_the_same()


@follows("TestStartStopWithOneOffs")
def _(p):
    pair(p)
    are_the_same = marked(p, "left", "right")
    p.do("run -d right sleep 86400")
    p.running("right-run")
    p.kept("left", "right")
    p.do("stop")
    p.exited("left", "right")
    p.kept("right-run")
    for verb in ["start", "restart"]:
        p.do(verb)
        p.kept("right-run")
        are_the_same()
    p.do("down --remove-orphans")
    p.absent("left", "right", "right-run")


@follows("TestUpNoDeps")
def _(p):
    p.file(app=idle(links=["store"]), store=idle())
    p.do("up --no-deps -d app")
    p.running("app")
    p.absent("store")


@follows("TestStartAlreadyRunning")
def _(p):
    pair(p)
    p.do("start left")
    p.expect(not p.out, "prints something")
    p.kept("left")


@follows("TestStopAlreadyStopped")
def _(p):
    pair(p)
    for _time in range(2):
        p.do("stop left")
        p.exited("left")


@follows("TestStartStopMultipleServices")
def _(p):
    pair(p)
    p.do("stop left right")
    p.exited("left", "right")
    p.do("start left right")
    p.running("left", "right")


@follows("TestStartSingleServiceAndDependency")
def _(p):
    p.file(upper=idle(depends_on=["middle"]), middle=idle(depends_on=["base"]), base=idle(), aside=idle())
    p.do("create upper")
    p.exited("upper", "middle", "base")
    p.unstarted("upper", "middle", "base")
    p.do("start upper")
    p.running("upper", "middle", "base")
    p.absent("aside")


@follows("TestStartStopMultipleFiles")
def _(p):
    p.file(path="one.yaml", first=idle())
    p.file(path="two.yaml", second=idle())
    p.do("-f one.yaml up -d")
    p.do("-f two.yaml up -d")
    p.do("-f one.yaml stop")
    p.exited("first")
    p.running("second")


@follows("TestLoggingDriver")
def _(p):
    logging = {"driver": "fluentd", "options": {"fluentd-address": f"127.0.0.1:{p.port}"}}
    p.file(
        sink=idle(ports=[f"{p.port}:24224", f"{p.port}:24224/udp"], environment={"DAY": "${DAY}"}),
        app=idle(logging=logging, depends_on={"sink": {"condition": "service_started", "restart": True}}),
    )
    p.do("up -d", DAY="1")
    p.do("up -d", DAY="2")
    p.replaced("sink")
    p.running("sink", "app")


@follows("TestStartInterval")
def _(p):
    slow = {"test": "true", "interval": "1h", "start_interval": "1s"}
    p.file(right=idle(healthcheck={**slow, "start_period": "1m"}), wrong=idle(healthcheck=slow))
    p.do("up --wait -d right")
    p.healthy("right")
    p.do("up --wait -d wrong", code=1)
    p.blames("start_period")
