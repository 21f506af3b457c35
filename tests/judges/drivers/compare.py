"""Turns the record of a story into facts that are the same in each run, and finds where two records differ."""

import base64
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass

from published import Json
from story import UNCOUNTED

CHANCE = [(r"\d{13}-\d+-hostpath", "TIME-hostpath"), (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME")]


@dataclass
class Difference:
    step: str
    key: str
    # None if that side lacks the fact.
    kubelet: Json
    kagero: Json


def claims_of(token: re.Match) -> str:
    claims = json.loads(base64.urlsafe_b64decode(token[1] + "=="))
    pod = claims["kubernetes.io"].get("pod", {}).get("uid")
    return f"TOKEN({claims['sub']} for {claims['aud']} of {pod}, {claims['exp'] - claims['iat']} s)"


def named(record: Json) -> dict[str, Json]:
    """The steps, with names in place of ids, times and tokens."""
    text = re.sub(r"eyJ[\w-]+\.(eyJ[\w-]+)\.[\w-]+", claims_of, json.dumps(record["steps"]))
    for value, name in record["names"].items():
        text = text.replace(value, name)
    for pattern, name in CHANCE:
        text = re.sub(pattern, name, text)
    return json.loads(text)


def counted(step: Json) -> list[Json]:
    """The calls in their order. Those of one method in a row are for different pods, and may come in any order."""
    runs: list[list[Json]] = []
    # After a boot the driver may register twice with a kubelet.
    repeated = [each for each in step["calls"] if each["Method"].endswith("/NodeGetInfo")][1:]
    for each in step["calls"]:
        if not UNCOUNTED.search(each["Method"]) and each not in repeated:
            if not runs or runs[-1][0]["Method"] != each["Method"]:
                runs.append([])
            runs[-1].append(each)
    for run in runs:
        # A side-car may act twice, before its cache shows its own write.
        if len(run) == 2 and "Controller/" in run[0]["Method"] and run[0] | {"Time": 0} == run[1] | {"Time": 0}:
            run.pop()
    return [each for run in runs for each in sorted(run, key=lambda each: each["Request"].get("target_path", ""))]


def flat(key: str, value: Json) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict) and value:
        for name, inner in value.items():
            yield from flat(f"{key} {name}", inner)
    else:
        yield key, json.dumps(value, sort_keys=True)


def facts(step: Json) -> dict[str, str]:
    calls = counted(step)
    methods = [each["Method"].rsplit("/")[-1] for each in calls]
    found = {
        "calls": " ".join(name + "(failed)" * bool(each["Error"]) for name, each in zip(methods, calls, strict=True))
    }
    for index, (method, each) in enumerate(zip(methods, calls, strict=True)):
        found |= flat(f"{method} {methods[: index + 1].count(method)}:", each["Request"])
    for key, value in step["facts"].items():
        found |= flat(key, sorted(value) if key == "mounts" else value)
    return found


def differences(name: str, of_kubelet: Json, of_kagero: Json) -> list[Difference]:
    expected, found = facts(of_kubelet), facts(of_kagero)
    # That a call is missing is told once, not for each of its fields.
    calls = [{key.split(":")[0] for key in side} for side in (expected, found)]
    keys = [
        key for key in expected | found if not re.match(r"\w+ \d+:", key) or key.split(":")[0] in calls[0] & calls[1]
    ]
    return [
        Difference(name, key, expected.get(key), found.get(key)) for key in keys if expected.get(key) != found.get(key)
    ]


def told(record: Json) -> Iterator[str]:
    """The record for a reader: each step with its whole requests and its facts."""
    for name, step in named(record).items():
        yield f"\n== {name}"
        for each in step["calls"]:
            if not UNCOUNTED.search(each["Method"]):
                error = f" => ERROR {each['Error']}" if each["Error"] else ""
                yield f"{each['Time'][:12]} {each['Method'].rsplit('/')[-1]} {json.dumps(each['Request'])}{error}"
        yield from (f"  {key}: {json.dumps(value)}" for key, value in step["facts"].items())
