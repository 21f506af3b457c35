"""Hooks before and after the start of a service, and before its stop."""

from project import idle, once, register

SCENARIOS = {}
follows = register(SCENARIOS)


def hook(script):
    return [{"command": ["sh", "-c", script]}]


def with_hooks(p):
    stopping = idle(volumes=["notes:/notes"], pre_stop=hook("echo bye >/notes/last"))
    p.file({"volumes": {"notes": {}}}, stopping=stopping, starting=idle(post_start=hook("echo hi >/tmp/first")))
    p.do("up -d")


@follows("TestPostStartHookInError")
def _(p):
    p.file(app=idle(post_start=hook("no-such-program")))
    p.do("up -d", code=1)
    p.blames("app")


@follows("TestPostStartHookSuccess")
def _(p):
    p.file(app=idle(post_start=hook("echo hi >/tmp/first")))
    p.do("up -d")
    p.holds("app", "/tmp/first", "hi\n")


@follows("TestPreStopHookSuccess")
def _(p):
    with_hooks(p)
    p.do("stop")
    p.exited("stopping")
    p.do("run --rm stopping cat /notes/last")
    p.prints_line("bye")


@follows("TestPreStopHookInError")
def _(p):
    p.file(app=idle(pre_stop=hook("no-such-program")))
    p.do("up -d")
    p.do("down -t 0", code=1)
    p.blames("hook")


@follows("TestPreStopHookSuccessWithPreviousStop")
def _(p):
    with_hooks(p)
    p.do("stop stopping")
    p.exited("stopping")
    p.running("starting")


@follows("TestPostStartAndPreStopHook")
def _(p):
    with_hooks(p)
    p.running("stopping", "starting")


def prepared(p, *scripts, **keys):
    """A service whose steps of `pre_start` may write to /notes/log."""
    steps = [{"image": "plain:1", "command": ["sh", "-c", script]} for script in scripts]
    app = once("cat /notes/log; exec sleep 86400", init=True, volumes=["notes:/notes"], pre_start=steps, **keys)
    p.file({"volumes": {"notes": {}}}, app=app, reader=once("cat /notes/log", volumes=["notes:/notes"], profiles=["x"]))


@follows("TestPreStartHookSuccess")
def _(p):
    prepared(p, "echo prepared >/notes/log")
    p.do("up -d --wait")
    p.do("logs app")
    p.prints("prepared")


@follows("TestPreStartHookInError")
def _(p):
    prepared(p, "exit 19")
    p.do("up -d", code=1)
    p.blames("code 19")
    p.unstarted("app")


@follows("TestPreStartHookMidSequenceFailure")
def _(p):
    prepared(p, "echo one >>/notes/log", "exit 19")
    p.do("up -d", code=1)
    p.blames("code 19")
    p.unstarted("app")
    p.do("run --rm reader")
    p.prints_line("one")


@follows("TestPreStartHookSequentialOrder")
def _(p):
    prepared(p, "echo one >>/notes/log", "echo two >>/notes/log")
    p.do("up -d --wait")
    p.holds("app", "/notes/log", "one\ntwo\n")


def prepared_again(p, line, log, day="1"):
    prepared(p, "echo ${DAY} >>/notes/log")
    p.do("up -d --wait", DAY="1")
    p.do(line, DAY=day)
    p.holds("app", "/notes/log", log)


@follows("TestPreStartHookIdempotentReUp")
def _(p):
    prepared_again(p, "up -d --wait", "1\n")
    p.kept("app")


@follows("TestPreStartHookReRunOnSpecChange")
def _(p):
    prepared_again(p, "up -d --wait", "1\n2\n", day="2")
    p.replaced("app")


@follows("TestPreStartHookForceRecreate")
def _(p):
    prepared_again(p, "up -d --force-recreate --wait", "1\n1\n")
    p.replaced("app")


@follows("TestPreStartHookNotReRunOnScaleUp")
def _(p):
    prepared_again(p, "up -d --scale app=2 --wait", "1\n")
    p.replicas(app=2)


@follows("TestPreStartHookRunsOnceForScaledService")
def _(p):
    prepared(p, "echo one >>/notes/log", deploy={"replicas": 2})
    p.do("up -d --wait")
    p.replicas(app=2)
    p.holds("app", "/notes/log", "one\n")
