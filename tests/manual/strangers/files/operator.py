"""An operator with kopf: it creates a ConfigMap for each Greeting, counts with a timer, and handles deletions."""

import kopf
import kubernetes

kubernetes.config.load_kube_config()
core = kubernetes.client.CoreV1Api()
GREETINGS = {"group": "strangers.test", "version": "v1", "plural": "greetings", "labels": {"by": "kopf"}}


@kopf.on.startup()
def configure(settings, **_):
    settings.posting.loggers = True


@kopf.on.create(**GREETINGS)
def create(spec, name, namespace, logger, **_):
    config = {"metadata": {"name": f"{name}-made"}, "data": {"text": spec["text"]}}
    kopf.adopt(config)
    core.create_namespaced_config_map(namespace, config)
    logger.info("made its ConfigMap")
    return {"made": True}


@kopf.on.update(**GREETINGS, field="spec.text")
def update(old, new, name, namespace, **_):
    core.patch_namespaced_config_map(f"{name}-made", namespace, {"data": {"text": new, "before": old}})


@kopf.timer(**GREETINGS, interval=1)
def tick(status, patch, **_):
    patch.status["ticks"] = status.get("ticks", 0) + 1


@kopf.daemon(**GREETINGS)
async def serve(stopped, **_):
    while not stopped:
        await stopped.wait(10)


@kopf.on.delete(**GREETINGS)
def delete(name, namespace, **_):
    core.create_namespaced_config_map(namespace, {"metadata": {"name": f"{name}-goodbye"}})


@kopf.index("configmaps")
def texts(name, body, **_):
    return {name: body.get("data", {}).get("text")}
