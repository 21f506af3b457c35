"""`run`, `exec` and `cp`, and the variables that a command gets."""

from project import NEEDS_HEALTH, idle, once, register

SCENARIOS = {}
follows = register(SCENARIOS)


def preset(p, **keys):
    """A service that prints its variables. Its image sets SOURCE."""
    p.file(app={"image": "preset:1", **keys})
    p.write(".env", "SOURCE=dot env\n")
    p.write("other.env", "SOURCE=other\n")


@follows("TestEnvPriorityComposeEnvironment")
def _(p):
    preset(p, environment={"SOURCE": "file"})
    p.do("--env-file other.env run --rm -e SOURCE app", SOURCE="shell")
    p.prints_line("SOURCE=shell")
    p.do("--env-file other.env run --rm -e SOURCE=flag app")
    p.prints_line("SOURCE=flag")


@follows("TestEnvPriority")
def _(p):
    preset(p)
    p.write("default.env", "SOURCE=${SOURCE:-fallback}\n")
    p.write("empty.env", "")
    for options, flag, variables, winner in [
        ("--env-file other.env", "SOURCE", {"SOURCE": "shell"}, "shell"),
        ("--env-file default.env", "SOURCE", {"SOURCE": "shell"}, "shell"),
        ("--env-file default.env", "SOURCE", {}, "fallback"),
        ("", "SOURCE", {"COMPOSE_ENV_FILES": "default.env"}, "fallback"),
        ("--env-file other.env", "SOURCE=flag", {}, "flag"),
        ("--env-file other.env", "SOURCE", {}, "other"),
        ("", "SOURCE", {}, "dot env"),
        ("--env-file empty.env", "SOURCE", {}, "image"),
    ]:
        p.do(f"{options} run --rm -e {flag} app", **variables)
        p.prints_line(f"SOURCE={winner}")


@follows("TestEnvPriorityComposeEnvFile")
def _(p):
    preset(p, env_file=["other.env"])
    p.do("run --rm -e SOURCE app")
    p.prints_line("SOURCE=dot env")


@follows("TestCommentsInEnvFile")
def _(p):
    preset(p)
    p.write(".env", 'BARE=a #b\nQUOTED="a #b"\n')
    p.do("run --rm -e BARE -e QUOTED app")
    p.prints_line("BARE=a")
    p.prints_line("QUOTED=a #b")


@follows("TestUnsetEnv")
def _(p):
    p.file(app={"image": "preset:1", "environment": ["SOURCE"], "command": ["sh", "-c", 'echo "[$$SOURCE]"']})
    p.do("run -e SOURCE=flag --rm app")
    p.prints_line("[flag]")
    p.do("run --rm app")
    p.prints_line("[]")


@follows("TestNestedDotEnv")
def _(p):
    p.file(app=once("echo outer=$OUTER inner=$INNER both=$BOTH"))
    p.write(".env", "OUTER=1\nBOTH=outer\n")
    p.write("below/.env", "INNER=2\nBOTH=inner\n")
    p.do("run app")
    p.prints_line("outer=1 inner= both=outer")
    p.do("run app", within="below")
    p.prints_line("outer=1 inner=2 both=inner")


@follows("TestRawEnvFile")
def _(p):
    p.file(app=once("env", env_file=[{"path": "raw.env", "format": "raw"}]))
    p.write("raw.env", "TEXT='[\"a\": 1]'\n")
    p.do("run app")
    p.prints_line("TEXT='[\"a\": 1]'")


@follows("TestRunEnvFile")
def _(p):
    p.file(app=once(profiles=["more"], env_file="app.env"))
    p.write("app.env", "DAY=1\n")
    p.do("run --rm app env")
    p.prints_line("DAY=1")


@follows("TestLocalComposeExec")
def _(p):
    p.file(app=idle())
    p.do("up -d")
    p.do("exec app true")
    p.do("exec app false", code=1)
    p.do("exec -e DAY app env", DAY="1")
    p.prints_line("DAY=1")
    p.do("exec -e DAY app env")
    p.prints("PATH=", but_not="DAY=")


@follows("TestLocalComposeExecOneOff")
def _(p):
    p.file(app=idle())
    p.do("run -d app sleep 86400")
    p.running("app-run")
    p.do("exec -e DAY app env")
    p.prints("PATH=", but_not="DAY=")
    p.do("exec --index 1 app env", code=1)


@follows("TestExec")
def _(p):
    p.file(app=idle())
    p.do("run -d app sleep 4321")
    p.running("app-run")
    p.do("exec --index=1 app ps", code=1)
    p.do("exec app ps")
    p.prints("sleep 4321")
    p.do("up -d")
    p.do("exec app ps")
    p.prints("sleep 86400")


@follows("TestComposeRun")
def _(p):
    p.file(task=once("echo own", depends_on=["store"]), store=idle(), aside=idle())
    p.write("run.env", "DAY=1\n")
    p.do("run task")
    p.prints_line("own")
    p.running("store")
    p.absent("aside")
    p.expect(p.containers("task-run"), "leaves no container")
    p.do("run --rm task echo given")
    p.prints_line("given")
    for flag in ["--env-from-file run.env", "--env DAY=1"]:
        p.do(f"run {flag} aside env")
        p.prints_line("DAY=1")
    p.do(f"run --volumes {p.folder}:/here task ls /here")
    p.prints_line("compose.yaml")


@follows("TestComposeRunPorts")
def _(p):
    p.file(app=once(ports=[f"{p.port}:80"]))
    p.do(f"run --publish {p.port + 1}:80 -d app httpd -f -h /www")
    p.serves(p.port + 1)
    published = {port["port"] for it in p.objects("services") for port in it["spec"].get("ports", [])}
    p.expect(p.port not in published, "publishes the service's own port")
    p.do("run --service-ports -d app httpd -f -h /www")
    p.serves(p.port)


@follows("TestComposeRunDeps")
def _(p):
    p.file(one=once("echo first", depends_on=["seed"]), two=once("true", depends_on=["seed"]), seed=once())
    p.do("run one")
    p.prints_line("first")
    p.soon(lambda: p.has_exited("seed"), "seed has not exited")
    p.do("run --no-deps one")
    p.kept("seed")
    p.absent("two")


@follows("TestComposeRunNotRequiredDeps")
def _(p):
    p.file(
        task=once("echo own", depends_on={"store": {**NEEDS_HEALTH, "required": False}}), store=idle(profiles=["more"])
    )
    p.do("run task")
    p.prints_line("own")
    p.absent("store")


@follows("TestComposeRunRmStopSignal")
def _(p):
    p.file(app=idle())
    p.do("run --rm -d app")
    p.running("app-run")
    p.inside("app-run", "killall sleep")
    p.soon(lambda: not p.containers("app-run"), "the ended container stays")


@follows("TestComposeRunPipedInput")
def _(p):
    p.file(app=once("cat; [ -t 0 ] || echo piped"))
    p.do("run --rm app", given="typed\n")
    p.prints("typed", "piped")
    for flag in ["--tty", "--no-tty=false"]:
        p.do(f"run --rm {flag} app", code=1, given="typed\n")


@follows("TestRemoveOrphans")
def _(p):
    p.file(task=once("true", profiles=["more"]), app=idle())
    p.write(".env", "COMPOSE_REMOVE_ORPHANS=true\n")
    p.do("run task")
    p.expect(p.containers("task-run"), "leaves no container")
    p.do("up -d")
    p.running("app")
    p.absent("task-run")


@follows("TestCopy")
def _(p):
    p.file(app=idle())
    p.write("note", "one\n")
    p.write("folder/note", "two\n")
    p.do("up --scale app=3 -d")
    p.do("cp note app:/tmp/all")
    for index in [0, 2]:
        p.holds("app", "/tmp/all", "one\n", index)
    p.do("cp --index=3 note app:/tmp/third")
    p.holds("app", "/tmp/third", "one\n", 2)
    p.holds("app", "/tmp/third", None, 1)
    p.do("cp folder app:/tmp")
    for source, copy, path, text in [
        ("app:/tmp/all", "all", "all", "one\n"),
        ("--index=3 app:/tmp/third", "third", "third", "one\n"),
        ("app:/tmp/folder", "back", "back/note", "two\n"),
    ]:
        p.do(f"cp {source} {copy}")
        p.expect((p.folder / path).is_file() and (p.folder / path).read_text() == text, f"{path} is wrong")
