"""`config`, and the files and volumes that a service gets."""

import json

from project import idle, once, register, server

SCENARIOS = {}
follows = register(SCENARIOS)


@follows("TestEnvInterpolation")
def _(p):
    p.file(app=once(environment={"TEXT": "${TEXT}"}))
    p.write(".env", "SOURCE=file\nTEXT=from-${SOURCE}\n")
    p.do("config", SOURCE="shell")
    p.prints("TEXT: from-shell")


@follows("TestEnvInterpolationDefaultValue")
def _(p):
    p.file(app=once(environment={"TEXT": "${TEXT}"}))
    p.write(".env", "TEXT=from-${SOURCE:-fallback}\n")
    p.do("config")
    p.prints("TEXT: from-fallback")


@follows("TestConfig")
def _(p):
    p.file(app={"build": "source"})
    p.do("config")
    p.prints(f"context: {p.folder}/source", f"name: {p.name}_default")


@follows("TestConfigInterpolate")
def _(p):
    p.file(app={"build": {"context": "source", "dockerfile": "${RECIPE}"}})
    p.do("config --no-interpolate")
    p.prints(f"context: {p.folder}/source", "dockerfile: ${RECIPE}")


@follows("TestLocalComposeConfig")
def _(p):
    p.file(app=once(ports=["${OUTER:-9000}:80"]))
    for flags, text in {
        "": 'published: "9000"',
        "--format json": '"published": "9000"',
        "--no-interpolate app": "${OUTER:-9000}:80",
        "--variables --format json": '"DefaultValue": "9000"',
        "--variables --format yaml": 'defaultvalue: "9000"',
        "--variables app": "OUTER",
    }.items():
        p.do(f"config {flags}")
        p.prints(text)


@follows("TestLocalComposeConfigNoConsistency")
def _(p):
    top = {"volumes": {"notes": {}}, "networks": {"back": {}}, "models": {"brain": {"model": "some/model"}}}
    p.file(top, half={"volumes": ["notes:/n"], "networks": ["back"], "models": ["brain"]}, extra={"profiles": ["more"]})
    for flag, text in {
        "services": "half",
        "volumes": "notes",
        "networks": "back",
        "models": "some/model",
        "hash *": "half ",
    }.items():
        p.do(f"config --no-consistency --{flag}")
        p.prints(text)
    p.do("--profile more config --no-consistency --services")
    p.prints_line("extra")


def elsewhere(p):
    p.file(path="below/compose.yaml", app={"image": "${NAME}:1"}, extra={"image": "extra:1", "profiles": ["more"]})
    p.write("below/.env", "NAME=${NAME:-inner}\n")
    return "COMPOSE_FILE=below/compose.yaml\nCOMPOSE_PROFILES=more\nNAME=outer\n"


@follows("TestComposeFileSetByDotEnv")
def _(p):
    p.write(".env", elsewhere(p))
    p.do("config")
    p.prints("image: outer:1", "image: extra:1")


@follows("TestComposeFileSetByProjectDirectory")
def _(p):
    elsewhere(p)
    p.do("--project-directory below config")
    p.prints("image: inner:1")


@follows("TestComposeFileSetByEnvFile")
def _(p):
    p.write("chosen.env", elsewhere(p))
    p.do("--env-file chosen.env config")
    p.prints("image: outer:1", "image: extra:1")


@follows("TestUnusedMissingEnvFile")
def _(p):
    p.file(whole=idle(), broken=idle(env_file=["/nowhere/app.env"]))
    for line in ["up -d whole", "ps", "logs", "exec whole true", "scale whole=2", "config --hash whole"]:
        p.do(line)
    for line in ["scale broken=1", "config --hash broken"]:
        p.do(line, code=1)
        p.blames("/nowhere/app.env")
    p.do("down")


@follows("TestConfigFromEnv")
def _(p):
    configs = {"stored": {"file": "stored.txt"}, "passed": {"environment": "WORD"}, "written": {"content": "say $WORD"}}
    services = {name: once(f"cat /{name}", configs=[name]) for name in configs}
    p.file(
        {"configs": configs}, moved=once("cat /place", configs=[{"source": "written", "target": "/place"}]), **services
    )
    p.write("stored.txt", "on disk")
    for service, text in {"stored": "on disk", "passed": "hi", "written": "say hi", "moved": "say hi"}.items():
        p.do(f"run {service}", WORD="hi")
        p.prints_line(text)


def with_secrets(p):
    inner = once("cat /run/secrets/inner-key", secrets=["inner-key"])
    p.file({"secrets": {"inner-key": {"environment": "INNER_KEY"}}}, path="part/compose.yaml", inner=inner)
    p.write("part.env", "INNER_KEY='included value'\n")
    top = {
        "include": [{"path": "part/compose.yaml", "env_file": ["part.env"]}],
        "secrets": {"key": {"environment": "KEY"}},
    }
    mount = {"source": "key", "target": "mine", "uid": "1200", "gid": "1300", "mode": 0o440}
    p.file(top, outer=once("cat /run/secrets/mine", secrets=[mount]))


@follows("TestSecretFromEnv")
def _(p):
    with_secrets(p)
    p.do("run outer", KEY="own value")
    p.prints_line("own value")
    p.do("run outer stat -Lc %a:%u:%g /run/secrets/mine", KEY="own value")
    p.prints_line("440:1200:1300")


@follows("TestSecretFromInclude")
def _(p):
    with_secrets(p)
    p.do("run inner")
    p.prints_line("included value")


@follows("TestLocalComposeVolume")
def _(p):
    top = {
        "volumes": {"named": {}},
        "configs": {"page": {"file": "www/page"}},
        "secrets": {"key": {"file": "www/page"}},
    }
    p.file(
        top,
        front=server(volumes=["./www:/www"], ports=[f"{p.port}:80"]),
        back=idle(volumes=["named:/named:z", "/unnamed"], configs=["page"], secrets=["key"]),
    )
    p.write("www/page", "served\n")
    p.do("up -d")
    p.serves(p.port)
    for path in ["/page", "/run/secrets/key"]:
        p.holds("back", path, "served\n")
    p.inside("back", "touch /unnamed/mark")
    p.do("up --force-recreate -d")
    p.holds("back", "/unnamed/mark", "")
    p.do("up --force-recreate --renew-anon-volumes -d")
    p.holds("back", "/unnamed/mark", None)
    p.do(f"-p {p.name} down --volumes")
    claims = [it["metadata"]["name"] for it in p.objects("persistentvolumeclaims")]
    p.expect("named" not in claims, "the volume stays")


@follows("TestProjectVolumeBind")
def _(p):
    options = {"type": "none", "o": "bind", "device": f"{p.folder}/outside"}
    p.file({"volumes": {"notes": {"driver": "local", "driver_opts": options}}}, app=idle(volumes=["notes:/notes"]))
    p.write("outside/early", "")
    p.do("up -d --yes")
    p.write("outside/late", "seen")
    p.holds("app", "/notes/late", "seen")


@follows("TestUpSwitchVolumes")
def _(p):
    p.file({"volumes": {"notes": {"external": True, "name": "${VOLUME}"}}}, app=idle(volumes=["notes:/notes"]))
    p.api("/api/v1/namespaces", "POST", {"metadata": {"name": p.name}})
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    for name in ["red", "blue"]:
        p.api(f"/api/v1/namespaces/{p.name}/persistentvolumeclaims", "POST", {"metadata": {"name": name}, "spec": spec})
        p.do("up -d", VOLUME=name)
        volumes = json.dumps([it.pod["spec"]["volumes"] for it in p.containers("app")])
        p.expect(f'"claimName": "{name}"' in volumes, f"app does not mount {name}")


@follows("TestUpRecreateVolumesIgnoreBinds")
def _(p):
    p.file(app=idle(volumes=[".:/here"]))
    p.do("up -d")
    p.do("up -d")
    p.kept("app")


@follows("TestUpWithAllResources")
def _(p):
    p.file({"volumes": {"unused": {}}})
    p.do("--all-resources up")
    p.expect(p.objects("persistentvolumeclaims"), "creates no volume")


def with_image_volume(p):
    mount = {"type": "image", "source": "preset:1", "target": "/mounted", "image": {"subpath": "www"}}
    p.file(app=once("cat /mounted/page", volumes=[mount]))
    p.do("up app")
    p.prints("served")


follows("TestImageVolume")(with_image_volume)


@follows("TestImageVolumeImageAlreadyLocal")
def _(p):
    with_image_volume(p)
    p.do("up app")
    p.exited("app")


@follows("TestNoDepsVolumeFrom")
def _(p):
    p.file(app=idle(volumes_from=["store"]), store=idle(volumes=["/notes"]))
    p.do("up -d")
    p.do("up --no-deps -d app")
    p.kept("app", "store")
    p.do("rm --stop --force store")
    p.do("up --no-deps -d app", code=1)
