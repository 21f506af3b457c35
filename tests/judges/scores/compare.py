"""Runs three solvers with `kagero batch run --local` and with pahcer, in both directions, and compares the two tools.

Compared are each case's score, each run's share of the best earlier scores, the table of all runs, and the time.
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
from typing import Any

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
score_regex = '(?m)^\\s*Score\\s*=\\s*(?P<score>\\d+)\\s*$'
[test]
start_seed = 0
end_seed = {cases}
threads = {slots}
out_dir = "{folder}"
compile_steps = []
[[test.test_steps]]
program = "./contest"
args = ["solve", "{variant}"]
stdin = "in/{{SEED04}}.txt"
stdout = "{folder}/out/{{SEED04}}.txt"
stderr = "{folder}/err/{{SEED04}}.txt"
measure_time = true
[[test.test_steps]]
program = "./contest"
args = ["score", "in/{{SEED04}}.txt", "{folder}/out/{{SEED04}}.txt"]
measure_time = false
"""
failures: list[str] = []


def check(name: str, holds: bool, seen: object) -> None:
    print(f"{'ok    ' if holds else 'FAILED'} {name}: {seen}", flush=True)
    if not holds:
        failures.append(name)


def output(command: list[str], codes: tuple[int, ...] = (0,)) -> str:
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | {"NO_COLOR": "1"})
    if done.returncode not in codes or not done.stdout:
        sys.exit(f"{command} ended with {done.returncode}: {done.stderr}")
    return done.stdout


def run_pahcer(folder: str, objective: str, variant: int) -> None:
    settings = SETTINGS.format(objective=objective, cases=CASES, slots=SLOTS, folder=folder, variant=variant)
    Path("pahcer_config.toml").write_text(settings)
    output([PAHCER, "run", "--json"])


def run_kagero(folder: str, variant: int, flags: list[str]) -> list[str]:
    command = [KAGERO, "batch", "run", "--local", "--json", "--each", "in/*.txt", *flags, "--slots", str(SLOTS)]
    command += ["--scorer", "./contest score {in} {out}", "--out", folder, "--", "./contest", "solve", str(variant)]
    return output(command, codes=(0, 1)).splitlines()


def newest_result(folder: str) -> Any:
    return json.loads(max(Path(folder, "json").iterdir()).read_text())


def compare_scores(objective: str, direction: str) -> None:
    folder = f"pahcer-{objective}"
    runs: list[str] = []
    for variant in range(VARIANTS):
        # pahcer names a result after the second in which its run began.
        time.sleep(1)
        run_pahcer(folder, objective, variant)
        theirs, name = newest_result(folder), f"{objective}-{variant}"
        *records, last = map(json.loads, run_kagero(name, variant, ["--best", *runs] if runs else [direction]))
        scores = {int(Path(record["case"]).stem): record["score"] or 0 for record in records}
        expected = {case["seed"]: case["score"] for case in theirs["cases"]}
        wrong, summary = len(theirs["wa_seeds"]), last["summary"]
        check(f"{name}, scores", scores == expected and len(scores) == CASES, f"{len(scores)} cases")
        ours = summary["failed"] + summary["zeros"]
        check(f"{name}, wrong answers and crashes", ours == wrong > 0, f"{ours}, pahcer {wrong}")
        if runs:
            ours, share = summary["relative"], theirs["total_relative_score"] / CASES
            check(f"{name}, share of the earlier best", math.isclose(ours, share), f"{ours}, pahcer {share}")
        runs.append(name)
    rows = [line.split("|") for line in output([PAHCER, "list"]).splitlines() if line.startswith("|")]
    column = [cell.strip() for cell in rows[0]].index("Avg Rel.")
    listed = [row[column].strip() for row in reversed(rows[2:])]
    table = json.loads(output([KAGERO, "batch", "compare", "--json", *runs]))
    shares = [f"{run['relative']:.3f}" for run in table["runs"]]
    check(f"{objective}, table of runs", shares == listed, f"{shares}, pahcer {listed}")


def compare_time() -> None:
    """The tools take turns, so that a change of the machine's load meets both. Each starts with an empty folder."""
    ours, theirs = [], []
    for _ in range(TIMED_ROUNDS):
        began = time.perf_counter()
        run_pahcer("timed-pahcer", "Min", 1)
        between = time.perf_counter()
        lines = run_kagero("timed", 1, ["--minimize"])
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
        compare_scores("Max", "--maximize")
        compare_scores("Min", "--minimize")
    if "time" in parts:
        compare_time()
    sys.exit(f"{len(failures)} checks failed" if failures else 0)


if __name__ == "__main__":
    main()
