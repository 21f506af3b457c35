"""judge.py FOLDER [SCENARIO…]: plays the scenarios, and compares their faults with differences.txt.

Each scenario is our own input for the test of its name in pkg/e2e of docker/compose at f7297942. It judges effects, and
not wording. All tests there are played, except those that need a build, a registry, a plug-in or `watch`, and those
about the engine's own records and images. An imported image stands in for one that only sets ENV and CMD.
"""

import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import ends
import files
import hooks
import lifecycle
import networks
import one_offs
from project import Project, Stopped

HERE = Path(__file__).parent
# Of the scenarios in sample.txt.
PASSES_MIN = 70
FIRST_PORT = 20000
PORTS_EACH = 20


def rows(name):
    lines = (HERE / name).read_text().splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def play(folder, number, name, scenario):
    project = Project(folder, name, FIRST_PORT + number * PORTS_EACH)
    try:
        scenario(project)
    except Stopped:
        pass
    finally:
        project.remove()
    return project


def verdict(faults, known):
    """Whether the faults are just the known ones, and a word for them."""
    if known is None:
        return (False, "FAILED") if faults else (True, "ok")
    if not faults:
        return False, "FAILED, since differences.txt lists it, but it passes"
    if all(re.search(known, fault) for fault in faults):
        return True, "differs"
    return False, "FAILED, with another fault than differences.txt lists"


def main():
    folder, named = Path(sys.argv[1]), sys.argv[2:]
    scenarios = {
        name: value
        for module in (ends, files, hooks, lifecycle, networks, one_offs)
        for name, value in module.SCENARIOS.items()
    }
    known = dict(row.split(maxsplit=1) for row in rows("differences.txt"))
    sample = {name for row in rows("sample.txt") for name in row.split()}
    if unknown := {*named, *known, *sample} - scenarios.keys():
        sys.exit(f"no such scenario: {' '.join(sorted(unknown))}")

    def judge(numbered):
        number, name = numbered
        project = play(folder, number, name, scenarios[name])
        is_right, word = verdict(project.faults, known.get(name))
        lines = [f"{word}: {name}", *(f"    {fault}" for fault in project.faults)]
        if not is_right:
            lines += [f"      | {line}" for line in project.told_at_fault]
        print("\n".join(lines) + "\n", end="", flush=True)
        return name, is_right, not project.faults

    with ThreadPoolExecutor(int(os.environ.get("JOBS", "6"))) as pool:
        results = list(pool.map(judge, enumerate(named or scenarios)))
    failed = sum(not is_right for _, is_right, _ in results)
    passed = len(results) - failed
    like_docker = {name for name, _, is_like in results if is_like}
    remark = f"{len(like_docker)} of {len(results)} behave as Docker's tests expect"
    if not named:
        count = len(like_docker & sample)
        remark += f", and {count} of the sample's {len(sample)}"
        if count < PASSES_MIN:
            print(f"FAILED: at least {PASSES_MIN} of the sample must")
            failed += 1
    print(f"{passed} passed, {failed} failed; {remark}")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
