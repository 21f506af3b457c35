"""Runs three solvers with `kagero batch run --local` and with pahcer, in both directions, and compares the two tools.

A wrong answer scores 0 or -1, and the score comes from a scorer or from an interactive tester.
Compared are each case's score, each run's share of the best earlier scores, the table of all runs, and the time.
The tools differ if a solver's claim is no comment: pahcer takes standard error, and Kagero fails the case.
"""

import json
import math
import os
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, NamedTuple

CASES = 200
VARIANTS = 3
TIME_RATIO_MAX = 1.1
TIMED_ROUNDS = 7
SLOTS = len(os.sched_getaffinity(0))
KAGERO, PAHCER = os.environ["KAGERO"], os.environ["PAHCER"]
SETTINGS = """
[general]
version = "0.4.0"
[problem]
problem_name = "contest"
objective = "{objective}"
score_regex = '(?m)^\\s*Score\\s*=\\s*(?P<score>-?\\d+)\\s*$'
[test]
start_seed = 0
end_seed = {cases}
threads = {slots}
out_dir = "{folder}"
compile_steps = []
[[test.test_steps]]
program = "./contest"
args = {arguments}
stdin = "in/{{SEED04}}.txt"
stdout = "{folder}/out/{{SEED04}}.txt"
stderr = "{folder}/err/{{SEED04}}.txt"
measure_time = true
"""
SCORER_STEP = """
[[test.test_steps]]
program = "./contest"
args = ["score", "in/{{SEED04}}.txt", "{folder}/out/{{SEED04}}.txt", "{mark}"]
measure_time = false
"""
failures: list[str] = []


class Judging(NamedTuple):
    """Who gives the score, and what a wrong answer gets."""

    has_tester: bool
    mark: int
    claim: str = "# Score = 77"

    def arguments(self, variant: int) -> list[str]:
        return ["test", str(variant), str(self.mark), self.claim] if self.has_tester else ["solve", str(variant)]


USUAL = Judging(has_tester=False, mark=0)
JUDGINGS = [USUAL, Judging(has_tester=False, mark=-1), Judging(has_tester=True, mark=-1)]


def check(name: str, holds: bool, seen: object) -> None:
    print(f"{'ok    ' if holds else 'FAILED'} {name}: {seen}", flush=True)
    if not holds:
        failures.append(name)


def output(command: list[str], codes: tuple[int, ...] = (0,)) -> str:
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | {"NO_COLOR": "1"})
    if done.returncode not in codes or not done.stdout:
        sys.exit(f"{command} ended with {done.returncode}: {done.stderr}")
    return done.stdout


def run_pahcer(folder: str, objective: str, variant: int, judging: Judging) -> None:
    arguments = json.dumps(judging.arguments(variant))
    settings = SETTINGS.format(objective=objective, cases=CASES, slots=SLOTS, folder=folder, arguments=arguments)
    if not judging.has_tester:
        settings += SCORER_STEP.format(folder=folder, mark=judging.mark)
    Path("pahcer_config.toml").write_text(settings)
    output([PAHCER, "run", "--json"])


def run_kagero(folder: str, variant: int, judging: Judging, flags: list[str]) -> list[str]:
    command = [KAGERO, "batch", "run", "--local", "--json", "--each", "in/*.txt", *flags, "--slots", str(SLOTS)]
    if not judging.has_tester:
        command += ["--scorer", f"./contest score {{in}} {{out}} {judging.mark}"]
    command += ["--out", folder, "--", "./contest", *judging.arguments(variant)]
    return output(command, codes=(0, 1)).splitlines()


def newest_result(folder: str) -> Any:
    return json.loads(max(Path(folder, "json").iterdir()).read_text())


def compare_scores(objective: str, direction: str, judging: Judging) -> None:
    title = f"{objective}-{'tester' if judging.has_tester else 'scorer'}-mark{judging.mark}"
    folder = f"pahcer-{title}"
    runs: list[str] = []
    for variant in range(VARIANTS):
        # pahcer names a result after the second in which its run began.
        time.sleep(1)
        run_pahcer(folder, objective, variant, judging)
        theirs, name = newest_result(folder), f"{title}-{variant}"
        flags = ["--best", *runs] if runs else [direction]
        *records, last = map(json.loads, run_kagero(name, variant, judging, flags))
        # pahcer saves 0 for each case without a valid answer.
        given = {int(Path(record["case"]).stem): record["score"] for record in records}
        scores = {seed: 0 if score in (None, judging.mark) else score for seed, score in given.items()}
        expected = {case["seed"]: case["score"] for case in theirs["cases"]}
        wrong, summary = len(theirs["wa_seeds"]), last["summary"]
        check(f"{name}, scores", scores == expected and len(scores) == CASES, f"{len(scores)} cases")
        ours = summary["invalid"]
        check(f"{name}, wrong answers and crashes", ours == wrong > 0, f"{ours}, pahcer {wrong}")
        if judging.has_tester:
            ours, claims = summary.get("overruled"), sum(given[seed] is not None for seed in range(0, CASES, 3))
            check(f"{name}, overruled claims", ours == claims > 0, f"{ours} of {claims}")
        if runs:
            ours, share = summary["relative"], theirs["total_relative_score"] / CASES
            agree = ours is not None and math.isclose(ours, share)
            check(f"{name}, share of the earlier best", agree, f"{ours}, pahcer {share}")
        runs.append(name)
    rows = [line.split("|") for line in output([PAHCER, "list"]).splitlines() if line.startswith("|")]
    column = [cell.strip() for cell in rows[0]].index("Avg Rel.")
    listed = [row[column].strip() for row in reversed(rows[2:])]
    table = json.loads(output([KAGERO, "batch", "compare", "--json", *runs]))
    shares = [f"{run['relative'] or math.nan:.3f}" for run in table["runs"]]
    check(f"{title}, table of runs", shares == listed, f"{shares}, pahcer {listed}")


def compare_plain_claims(objective: str, direction: str, variant: int) -> None:
    """Exactly the cases with a claim fail, and name it beside pahcer's score. All others have pahcer's score."""
    judging, name = Judging(has_tester=True, mark=-1, claim="Score = 77"), f"{objective}-plain-claims-{variant}"
    run_pahcer(f"pahcer-{name}", objective, variant, judging)
    theirs = {case["seed"]: case["score"] for case in newest_result(f"pahcer-{name}")["cases"]}
    *records, last = map(json.loads, run_kagero(name, variant, judging, [direction]))
    refused, wrong = 0, []
    for record in records:
        seed = int(Path(record["case"]).stem)
        expected = theirs.pop(seed)
        if record["exit"] == 1:
            holds = record["score"] is None and expected == 0
        elif seed % 3 == 0:
            both = f"77 on standard output and {expected or judging.mark} on standard error"
            holds = record["score"] is None and both in record["error"]
            refused += 1
        else:
            holds = record["score"] == (expected or judging.mark)
        if not holds:
            wrong.append(record)
    holds = not wrong and not theirs and last["summary"]["failed"] >= refused > 0
    check(f"{name}, scores and refusals", holds, f"{refused} refused, {len(theirs)} missing, wrong: {wrong[:3]}")


def compare_time() -> None:
    """The tools take turns, so that a change of the machine's load meets both. Each starts with an empty folder."""
    ours, theirs = [], []
    for _ in range(TIMED_ROUNDS):
        began = time.perf_counter()
        run_pahcer("timed-pahcer", "Min", 1, USUAL)
        between = time.perf_counter()
        lines = run_kagero("timed", 1, USUAL, ["--minimize"])
        ours.append(time.perf_counter() - between)
        theirs.append(between - began)
        if len(lines) != CASES + 1:
            sys.exit(f"a timed run ended early: {lines[-1]}")
        for folder in ("timed", "timed-pahcer"):
            shutil.rmtree(folder)
    our, their = statistics.median(ours), statistics.median(theirs)
    seen = f"{our:.3f} s, pahcer {their:.3f} s, ratio {our / their:.3f}; medians of {TIMED_ROUNDS}, {SLOTS} at once"
    check("time", our <= TIME_RATIO_MAX * their, seen)


def main() -> None:
    parts = sys.argv[1:] or ["scores", "time"]
    if not set(parts) <= {"scores", "time"}:
        sys.exit("the parts are `scores` and `time`")
    Path("in").mkdir()
    for seed in range(CASES):
        Path(f"in/{seed:04}.txt").write_text(f"{seed} {10 ** (seed % 7)}\n")
    if "scores" in parts:
        for judging in JUDGINGS:
            compare_scores("Max", "--maximize", judging)
            compare_scores("Min", "--minimize", judging)
        for variant in range(VARIANTS):
            compare_plain_claims("Max", "--maximize", variant)
            compare_plain_claims("Min", "--minimize", variant)
    if "time" in parts:
        compare_time()
    sys.exit(f"{len(failures)} checks failed" if failures else 0)


if __name__ == "__main__":
    main()
