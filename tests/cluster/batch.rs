//! `kagero batch` on each runtime. `tests/operations/batch` has the runs that lose machines.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fixtures::dev::{Dev, KAGERO, STEP_TIMEOUT, items, until};

/// The input names what it does.
const SOLVER: &str = r#"#!/bin/sh
read word
[ ! -e data/left ] || exit 9
echo >data/left
case $word in
  hang) sleep 600 | cat ;;
  flood) yes ;;
  illegal) kill -ILL $$ ;;
  mute) exit ;;
esac
cat "$1" data/shared
echo "Score = $word" >&2
"#;

struct Project {
    folder: TempDir,
    kubeconfig: PathBuf,
}

impl Project {
    fn new(kubeconfig: PathBuf) -> Self {
        let project = Self {
            folder: tempfile::tempdir().unwrap(),
            kubeconfig,
        };
        project.write("solve", SOLVER);
        project.write("data/shared", "shared\n");
        project
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap()
    }

    /// Runs `kagero batch` with the rest of a shell's line.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, words: &str) {
        let output = Command::new("sh")
            .args(["-c", &format!("\"$0\" batch {line} 2>&1"), KAGERO])
            .env("KAGERO_KUBECONFIG", &self.kubeconfig)
            .env("XDG_CACHE_HOME", self.folder.path())
            .current_dir(&self.folder)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.code() == Some(code) && said.contains(words),
            "{line}: {}\n{said}",
            output.status
        );
    }

    fn results(&self, run: &str) -> BTreeMap<String, Value> {
        let mut results = BTreeMap::new();
        for line in self.read(&format!("{run}/results.jsonl")).lines() {
            let record: Value = serde_json::from_str(line).unwrap();
            let case = record["case"].as_str().unwrap().to_owned();
            assert_eq!(results.insert(case, record), None);
        }
        results
    }
}

#[test]
fn bad_input_is_refused_without_a_cluster() {
    let project = Project::new("no-such-kubeconfig".into());
    project.write("solve.exe", "MZ");
    project.write("solve.py", "#!/usr/bin/env python3\n");
    project.write("dos.sh", "#!/bin/sh\r\n");
    for (line, words) in [
        ("--each 'in/*' -- ./solve", "no file matches"),
        ("--each 'data/[' -- ./solve", "invalid range pattern"),
        ("--seeds 9-0 -- ./solve", "write 0-9"),
        ("--seeds 3,1-5 -- ./solve", "seed 3 is listed twice"),
        (
            "--seeds 1 --keep ../vis.html -- ./solve",
            "below the folder",
        ),
        ("--seeds 1 --keep '{}.html' -- ./solve", "the same name"),
        ("--seeds 1 -- ./slove", "there is no program ./slove"),
        (
            "--seeds 1 -- './gen {} | ./solve'",
            "there is no program ./gen",
        ),
        ("--seeds 1 -- './solve | |'", "sh cannot read the command"),
        ("--seeds 1 -- ./solve.exe", "neither a 64-bit Linux program"),
        ("--seeds 1 -- 'solve | cat'", "write it as ./NAME"),
        ("--seeds 1 --runners 400 -- ./solve", "raise --slots"),
        ("--seeds 1 -- ./solve.py", "--image"),
        ("--seeds 1 -- python3 solve.py", "--image"),
        ("--seeds 1 -- ./dos.sh", "dos2unix"),
        (
            "--seeds 1 --send tools -- ./solve",
            "--send tools: there is no such",
        ),
        ("--seeds 1 --score '(' -- ./solve", "--score"),
        ("--seeds 1 --score total -- ./solve", "in parentheses"),
        ("--seeds 1 --timeout 5 -- ./solve", "such as 500ms"),
        (
            "--seeds 1 --scorer ./vis -- ./solve",
            "--scorer: there is no program ./vis",
        ),
        ("--seeds 1 --build make -- ./solve", "--image gcc"),
        ("--seeds 1 --env NOT_EXPORTED -- ./solve", "export it"),
        ("--seeds 1 --env 'a b=1' -- ./solve", "expected NAME=VALUE"),
        ("--seeds 1 --best data -- ./solve", "--best: name the --out"),
        ("--seeds 1 --local -- slove", "there is no program slove"),
    ] {
        project.expect(&format!("run --out a {line}"), 2, words);
        assert!(!project.folder.path().join("a").exists());
    }
    project.expect("run --seeds 1 --out data -- ./solve", 2, "no empty folder");
    project.expect("run --resume data", 2, "name the --out folder of a run");
}

fn each_case_gets_one_result(runtime: &str) {
    let dev = Dev::start(1, runtime);
    let project = Project::new(dev.kubeconfig());
    let failures = [
        ("hang", "--timeout"),
        ("flood", "16 MiB"),
        ("illegal", "-march=native"),
        ("mute", "no score"),
        ("nan", "no number"),
    ];
    for (word, _) in failures {
        project.write(&format!("in/{word}"), format!("{word}\n"));
    }
    let (odd_name, large) = ("it's $(odd).txt", format!("7\n{}", "x".repeat(300_000)));
    project.write(&format!("in/{odd_name}"), &large);
    project.expect(
        "run --each 'in/*' --timeout 5s --out a -- ./solve {}",
        1,
        "5 failed, mean 7,",
    );
    assert_eq!(
        project.read(&format!("a/out/{odd_name}")),
        large + "shared\n"
    );
    let results = project.results("a");
    for (case, words) in failures {
        assert!(
            results[case]["error"].as_str().unwrap().contains(words),
            "{}",
            results[case]
        );
    }
    fs::write(project.folder.path().join("trial"), "of a local run").unwrap();
    project.write("seeds/004", "8\n");
    project.write("logs/004", "of a local run");
    project.expect(
        "run --seeds 004 --out b -- './solve - <seeds/{} | tee trial >logs/{} && cat trial logs/{}'",
        0,
        "mean 8,",
    );
    assert_eq!(project.read("b/out/004"), "shared\nshared\n");
    project.expect(
        "run --seeds 2 --env W=5 --scorer 'echo Score = $(cat {out})$W | tee vis' --keep vis --out c -- cat",
        0,
        "mean 25,",
    );
    assert_eq!(project.read("c/kept/2/vis"), "Score = 25\n");
    until("the runners are gone", STEP_TIMEOUT, || {
        let left = dev.get(&["pods,jobs"]);
        items(&left)
            .is_empty()
            .then_some(())
            .ok_or(left.to_string())
    });
    dev.stop();
}

#[test]
fn each_case_gets_one_result_in_a_container() {
    each_case_gets_one_result("kagero");
}

#[test]
fn each_case_gets_one_result_in_docker() {
    each_case_gets_one_result("docker");
}

#[test]
fn runs_of_plain_processes_are_resumed_and_compared() {
    let dev = Dev::start(3, "process");
    let project = Project::new(dev.kubeconfig());
    project.expect(
        "run --seeds 1-9 --max-cost 5 --out a -- ./solve",
        1,
        "machine-prices",
    );
    project.write(
        "foreign",
        b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\xf3\0",
    );
    project.expect(
        "run --seeds 1-9 --out a -- ./foreign",
        1,
        "the program is for riscv64",
    );
    project.expect(
        "run --seeds 1-99999 --out broken -- false",
        1,
        "the first 10 cases all failed",
    );

    project.expect("run --seeds 1-9 --out a -- ./solve -", 0, "mean 5,");
    let lines =
        project
            .read("a/results.jsonl")
            .replacen("\"error\":null", "\"error\":\"bad luck\"", 1);
    project.write("a/results.jsonl", &lines[..lines.len() - 9]);
    project.expect("run --resume a", 1, "cases 1,");
    project.expect("run --resume a --failed --json", 0, "\"mean\":5.0");
    assert_eq!(project.results("a").len(), 9);

    project.expect(
        "run --seeds 1-9 --out b -- 'expr {} \\* 2 | ./solve -'",
        0,
        "mean 10,",
    );
    project.expect("compare a b", 0, "from A to B: +100 percent");
    project.expect("compare a b --minimize", 0, "B is worse");
    project.expect("csv a b", 0, "\r\nb,9,18,");
    project.expect(
        "run --seeds 1-4 --no-score --out c -- 'test {} != 2 || { kill -9 $PPID; sleep 1; }'",
        1,
        "1 of the cases failed",
    );
    assert!(
        project.results("c")["2"]["error"]
            .as_str()
            .unwrap()
            .contains("each runner died")
    );
    let runners = || {
        let jobs = dev.get(&["jobs", "-l", "kagero.dev/batch-idle"]);
        let ids = items(&jobs)
            .iter()
            .map(|job| job["metadata"]["uid"].clone());
        ids.collect::<Vec<_>>()
    };
    let trial = |weight: u32| {
        let flags = format!("--keep-runners 5m --env W={weight} --out trial-{weight}");
        let line = format!("run --seeds 1-99 {flags} -- 'echo Score = $W'");
        project.expect(&line, 0, &format!("mean {weight},"));
        runners()
    };
    let first = trial(3);
    assert_eq!((first.len(), trial(4)), (1, first));
    let other = "run --seeds 1-99 --out other -- 'sleep 0.05; echo Score = 1'";
    project.expect(other, 0, "mean 1,");
    assert!(runners().is_empty(), "idle runners hold the CPUs");
    project.write("data/shared", "changed");
    project.expect("run --resume a", 2, "have changed");
    dev.stop();
}

#[test]
fn local_runs_are_scored_as_in_a_contest() {
    let project = Project::new("no-such-kubeconfig".into());
    for case in 1..=20 {
        project.write(&format!("in/{case}"), format!("{} {case}\n", case % 2));
    }
    // The solver's own claim must not count.
    project.write(
        "answer",
        "#!/bin/sh\nread odd n; echo $((n * W * (odd | RIGHT))); echo Score = 1 >&2\n",
    );
    project.write(
        "tools/vis",
        "#!/bin/sh\nread n <\"$2\"; test -s \"$1\" && echo Score = $n\n",
    );
    let run = |out: &str, flags: &str, words: &str| {
        let line = format!("run --local --each 'in/*' --out \"{out}\" {flags} -- ./answer");
        project.expect(&line, 0, words);
    };
    let (direct, moved) = (
        "--scorer 'tools/vis {in} {out}'",
        "--scorer 'cd tools && ./vis {in} {out}'",
    );
    run(
        "a",
        &format!("{direct} --minimize --env W=4 --env RIGHT=1"),
        "mean 42,",
    );
    run(
        "b",
        &format!("{direct} --best a --env W=5 --env RIGHT=0"),
        "relative 40.000 %",
    );
    run(
        "it's c",
        &format!("{moved} --best a --env W=2 --env RIGHT=1 --json"),
        "\"relative\":200.0",
    );
    project.expect("compare a b", 0, "in b, 20 cases printed two different");
    project.expect("compare a b", 0, "B is worse");
    project.expect("compare a b --allow-zero --json", 0, "\"invalid\": 0");
    project.expect("compare a b it* --group-by 1", 0, "1 (10 cases)");
    project.expect("compare a b it* --json", 0, "\"relative\": 20.0");
    project.expect("compare a b --group-by 3", 2, "has no such value");
    project.expect("run --resume b", 0, "relative 40.000 %");
    project.expect(
        "run --local --seeds 1 --scorer 'exit 3' --out d -- true",
        1,
        "the scorer failed: exit code 3",
    );

    let seeds = |rest: &str, code: i32, words: &str| {
        project.expect(&format!("run --local --seeds 1-20 {rest}"), code, words);
    };
    let marked = "-- 'echo Score = $(({} > 10 ? -1 : 5))'";
    seeds("--out e -- 'echo Score = 5'", 0, "mean 5,");
    seeds(
        &format!("--best e --out f {marked}"),
        2,
        "add --minimize or --maximize",
    );
    seeds(
        &format!("--best e --minimize --out f {marked}"),
        0,
        "relative 50.000 %",
    );
    seeds(
        &format!("--best e --maximize --out f-max {marked}"),
        0,
        "relative 50.000 %",
    );
    project.expect("compare e f-max --json", 0, "\"relative\": 50.0");
    project.expect("compare e f", 0, "10 negative scores");
    project.expect("compare e f", 0, "B is worse");
    project.expect("compare e f --allow-negative", 0, "B is better");
    project.expect(
        "run --resume e --best e --maximize --json",
        0,
        "\"stopped\":null",
    );
    seeds(
        "--json --slots 1 --out g -- false",
        1,
        "\"stopped\":\"the first 10 cases",
    );
    // Each answer is shorter than the one before.
    seeds(
        "--slots 1 --scorer 'echo Score = $(wc -c <{out})' --out h -- 'seq {} 20'",
        0,
        "mean 29.25,",
    );
}

#[test]
fn the_claim_of_a_solver_never_beats_its_judge() {
    let project = Project::new("no-such-kubeconfig".into());
    project.write("claim", "#!/bin/sh\necho Score = 70 >&2; echo answer\n");
    project.write("judge", "#!/bin/sh\nread answer; echo Final Score = 3\n");
    let run = |out: &str, rest: &str, code: i32, words: &str| {
        let line = format!("run --local --seeds 1 --out {out} {rest}");
        project.expect(&line, code, words);
        let result = &project.results(out)["1"];
        json!([result["score"], result["overruled"], result["superseded"]])
    };
    let both = "3 on standard output and 70 on standard error: name the judge with --scorer";
    let piped = run("piped", "-- './claim | ./judge'", 1, both);
    assert_eq!(piped, json!([null, null, null]));
    for (out, rest) in [
        (
            "narrow",
            r"--score 'Final Score = (\d+)' -- './claim | ./judge'",
        ),
        ("silent", "-- './claim 2>/dev/null | ./judge'"),
        ("agreed", "-- 'echo Score = 3.0 >&2; ./judge'"),
    ] {
        assert_eq!(run(out, rest, 0, "mean 3,"), json!([3, null, null]));
    }
    let warning = "1 cases printed two different scores (case 1: 3 counts, not 70)";
    for (out, rest) in [
        ("scorer", "--scorer ./judge -- ./claim"),
        ("tester", "-- './judge >&2; echo \"# Score = 70\"'"),
        ("comment", "-- './judge; echo \" # Score = 70\" >&2'"),
        ("late", "-- './judge; echo \"# Score = 70\"'"),
        ("logging", "--scorer './judge; ./claim' -- true"),
    ] {
        assert_eq!(run(out, rest, 0, warning), json!([3, "70", null]));
    }
    let warning = "1 cases printed several scores on one output (case 1: 3 counts, not 70)";
    let shared = run("shared", "-- './claim | ./judge >&2'", 0, warning);
    assert_eq!(shared, json!([3, null, "70"]));
    project.expect("run --resume shared", 0, warning);
    let crashed = run("crash", "-- './claim | ./judge; exit 4'", 1, "exit code 4");
    assert_eq!(crashed, json!([null, null, null]));

    // A claim counts if nobody judges, but not where a judge has kept silent.
    project.write(
        "partly",
        "#!/bin/sh\necho '# Score = 70'; [ $1 = 2 ] || echo Score = 3 >&2\n",
    );
    project.expect(
        "run --local --seeds 1-3 --out alone -- ./partly 2",
        0,
        "mean 70,",
    );
    let unjudged =
        "1 cases have a score only in a `#` comment, while others have one on standard error";
    project.expect(
        "run --local --seeds 1-3 --out partly.run -- ./partly {}",
        1,
        unjudged,
    );
    project.expect(
        "compare --json --trust-scores alone partly.run",
        0,
        r#""failed": 1"#,
    );

    // The same for a claim in a plain line, which the judge confirms in the other cases.
    project.write(
        "plainly",
        "#!/bin/sh\necho Score = 70; [ $1 = 2 ] || echo Score = 70 >&2\n",
    );
    let unjudged =
        "1 cases have a score only on standard output, while others have one on both outputs";
    project.expect(
        "run --local --seeds 1-3 --out plain -- ./plainly {}",
        1,
        unjudged,
    );
    project.expect(
        "compare --json --trust-scores alone plain",
        0,
        r#""failed": 1"#,
    );
    project.expect(
        "run --local --seeds 1-3 --out judged -- 'echo Score = 3 >&2'",
        0,
        "",
    );
    project.expect("run --local --seeds 1-3 --out never -- ./plainly 2", 0, "");
    project.expect(
        "compare judged never",
        2,
        "one of them has the solver's claims",
    );
    project.expect("compare --trust-scores judged never", 0, "never");
    // Nobody claims a wrong answer.
    let fallback = "'[ {} != 2 ] && echo Score = 3 >&2 || echo Score = 0'";
    project.expect(
        &format!("run --local --seeds 1-3 --out fallback -- {fallback}"),
        0,
        "1 scored 0",
    );
    let honest = "'[ {} = 2 ] || echo Score = 3; echo Score = $(({} == 2 ? 0 : 3)) >&2'";
    project.expect(
        &format!("run --local --seeds 1-3 --out honest -- {honest}"),
        0,
        "1 scored 0",
    );
}

#[test]
fn a_command_that_fails_before_a_pipe_fails_its_case() {
    let project = Project::new("no-such-kubeconfig".into());
    project.write(
        "solve",
        "#!/bin/sh\necho answer; [ $1 != 2 ] || kill -SEGV $$\n",
    );
    project.write("judge", "#!/bin/sh\nread answer; echo Score = 3\n");
    let crashed = "a command before a | or in $(…) ended with exit code 139 (SIGSEGV)";
    for (out, rest) in [
        ("line", "-- './solve {} | ./judge'"),
        ("scorer", "--scorer './solve {} | ./judge' -- true"),
    ] {
        project.expect(
            &format!("run --local --slots 1 --seeds 1-3 --out {out} {rest}"),
            1,
            "1 failed",
        );
        let results = project.results(out);
        assert!(
            results["2"]["error"].as_str().unwrap().contains(crashed),
            "{results:?}"
        );
        assert_eq!(results["3"]["score"], 3);
    }
    project.expect(
        "run --local --seeds 1 --out built --build './solve 2 | cat' -- ./judge",
        1,
        crashed,
    );
    project.expect(
        "run --local --seeds 1 --out hidden -- xargs -I X sh -c './solve X | ./judge'",
        2,
        "choose a placeholder",
    );
    project.expect(
        "run --local --seeds 1 --out enough -- 'yes | ./judge'",
        0,
        "mean 3,",
    );
}

#[test]
fn a_run_that_began_under_another_rule_for_scores_is_resumed_with_a_warning() {
    let project = Project::new("no-such-kubeconfig".into());
    let warning = "warning: an older Kagero began this run";
    project.expect("run --local --seeds 1-2 --out a -- echo Score = 3", 0, "");
    project.expect("run --resume a >said", 0, "");
    let said = project.read("said");
    assert!(said.contains("2/2") && !said.contains(warning), "{said}");
    let mut plan: Value = serde_json::from_str(&project.read("a/run.json")).unwrap();
    let fields = plan.as_object_mut().unwrap();
    assert_eq!(fields.remove("refusesTwoScores"), Some(json!(true)));
    project.write("a/run.json", plan.to_string());
    let results = project.read("a/results.jsonl");
    project.write("a/results.jsonl", results.lines().next().unwrap());
    // The older results stay, so each later command warns too.
    for _ in 0..2 {
        project.expect("run --resume a", 0, warning);
        assert_eq!(project.results("a").len(), 2);
    }
}

#[test]
fn a_page_replaces_no_foreign_file() {
    let project = Project::new("no-such-kubeconfig".into());
    for (out, score) in [("a", 3), ("b", 4)] {
        let line = format!("run --local --seeds 1-2 --out {out} -- echo Score = {score}");
        project.expect(&line, 0, "");
    }
    project.write("index.html", "<!doctype html>\n<title>My site</title>\n");
    for file in ["solve", "a/results.jsonl", "index.html"] {
        let before = project.read(file);
        let line = format!("compare a b --html {file}");
        project.expect(&line, 2, "it exists, and is no page of `compare`");
        assert_eq!(project.read(file), before);
    }
    project.write("page", "");
    project.expect("compare a a --html page", 0, "");
    let first = project.read("page");
    assert!(first.starts_with("<!doctype html>"));
    project.expect("compare a b --html page", 0, "");
    assert_ne!(project.read("page"), first);
}

#[test]
fn no_number_is_cut() {
    let project = Project::new("no-such-kubeconfig".into());
    project.expect(
        "run --local --seeds 1 --out b --score 'total: (\\d+)' -- echo total: 1,234",
        1,
        "`1,234` is no number",
    );
}

#[test]
fn kept_files_come_back_for_each_case() {
    let project = Project::new("no-such-kubeconfig".into());
    project.write("tools/vis.html", "of a trial by hand");
    project.write(
        "tools/vis",
        "#!/bin/sh\ncase $KAGERO_CASE in 5) ;; 6) mkfifo vis.html;; 7) head -c 17000000 /dev/zero >vis.html;; *) cat >>vis.html;; esac\necho Score = 1\n",
    );
    project.expect(
        "run --local --slots 1 --seeds 40,3,5-7 --send tools --scorer 'cd tools && ./vis' --keep tools/vis.html --out a -- cat",
        0,
        "3 cases lack a file of --keep (case 5: tools/vis.html: No such file",
    );
    for case in ["3", "40"] {
        let kept = project.read(&format!("a/kept/{case}/tools/vis.html"));
        assert_eq!(kept, format!("{case}\n"));
    }
    let results = project.results("a");
    for (case, words) in [("6", "no plain file"), ("7", "16 MiB")] {
        assert!(results[case]["unkept"].as_str().unwrap().contains(words));
    }
    project.expect("run --resume a", 0, "5/5 cases");
}

#[test]
fn a_comparison_survives_pruned_runs_and_crashes_and_becomes_a_page() {
    let project = Project::new("no-such-kubeconfig".into());
    project.write(
        "try",
        "#!/bin/sh\nread n; [ $n != $1 ] || exit 3; echo >'<v>.html'; echo N = $((n % 2)) >&2; echo Score = $((100 - n * $2))\n",
    );
    let git = |line: &str| {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=a", "-c", "user.email=a@example.com"]);
        let git = git
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .args(line.split(' '));
        let output = git.current_dir(&project.folder).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let run = |flags: &str, arguments: &str, code: i32| {
        let line = format!("run --local --keep '<v>.html' {flags} -- ./try {arguments}");
        project.expect(&line, code, "");
    };
    for line in ["init", "add try data", "commit -m first"] {
        git(line);
    }
    run("--seeds 1-9 --out a", "9 0", 1);
    project.write("data/shared", "changed");
    run("--seeds 1-9 --out 'b#' --comment '<b>&'", "0 1", 0);
    run("--seeds 1,2 --out pruned", "0 0", 0);

    project.expect(
        "compare a b# pruned --group-by 'N = (\\d)' --html data/page.html --json >json",
        0,
        "",
    );
    let json = project.read("json");
    assert!(json.contains("pruned has finished 2 of the 9 cases"));
    let json: Value = serde_json::from_str(&json[json.find("{\n").unwrap()..]).unwrap();
    let id = git("rev-parse HEAD");
    for (pointer, expected) in [
        ("/cases", json!(9)),
        ("/groups/1/cases", json!(5)),
        ("/runs/0/commit", json!({"id": id.trim(), "dirty": false})),
        ("/runs/1/commit/dirty", json!(true)),
        ("/runs/1/comment", json!("<b>&")),
        ("/runs/1/losses", json!(8)),
        ("/runs/1/worst/0/case", json!("8")),
        ("/runs/2/cases", json!(2)),
        ("/runs/2/relative", json!(100.0)),
    ] {
        assert_eq!(json.pointer(pointer), Some(&expected), "{pointer}");
    }
    let page = project.read("data/page.html");
    assert!(page.contains("href=\"../b%23/kept/8/%3Cv%3E.html\""));
    assert!(page.contains("&lt;b&gt;&amp;") && !page.contains("<b>") && !page.contains("<v>"));
    assert_eq!(page.matches("<figure").count(), 4);
    assert!(page.contains("b# has the highest gain"));
    project.expect("compare a b#", 0, "WORST CASE");
    project.expect("compare pruned a b# --group-by 1", 0, "in 9 cases");
    project.expect(
        "compare a a --group-by 'N = (\\d)'",
        0,
        "no value (1 cases)",
    );
    project.expect("compare a b# --html none/page.html", 2, "create its folder");
}

#[test]
fn runs_of_earlier_releases_still_open() {
    let project = Project::new("no-such-kubeconfig".into());
    // In the form of 617c2f7c.
    project.write(
        "old/run.json",
        r#"{"id":"1","directory":"/","cases":{"seeds":[1,2,1]},"command":["true"],"send":[],"image":null,"score":"(\\d)","bundleDigest":"","inputDigest":"","settings":{}}"#,
    );
    let line = |case| {
        format!(r#"{{"case":"{case}","score":2,"seconds":0.1,"exit":0,"node":"n1","error":null}}"#)
    };
    project.write("old/results.jsonl", [1, 2].map(line).join("\n"));
    project.expect(
        "run --local --seeds 1-2 --best old --maximize --out new -- echo Score = 3",
        0,
        "relative 150.000 %",
    );
    project.expect("compare old new --group-by 1", 2, "since old ran");
    project.expect("compare old new --html page", 0, "the page has no plots");
    let plan: Value = serde_json::from_str(&project.read("new/run.json")).unwrap();
    assert_eq!(plan["cases"], json!({"seeds": [1, 2, 1]}));
}

#[test]
fn a_local_case_meets_what_a_judge_gives_it() {
    let project = Project::new("no-such-kubeconfig".into());
    let run = |out: &str, rest: &str, code: i32, words: &str| {
        project.expect(&format!("run --local --out {out} {rest}"), code, words);
    };
    run("stack", "--seeds 1 -- 'echo Score = $(ulimit -s)'", 0, "");
    assert!(project.results("stack")["1"]["score"].as_u64() > Some(100 << 10));
    run(
        "log",
        "--seeds 1 -- 'yes | head -c 20000000 >&2; echo Score = 7 >&2'",
        0,
        "mean 7,",
    );
    assert!(project.read("log/err/1").contains("bytes are left out"));
    run(
        "left",
        "--seeds 1 --no-score -- 'setsid sleep 600 & echo $!; sleep 0.1'",
        0,
        "",
    );
    let left = PathBuf::from("/proc").join(project.read("left/out/1").trim());
    assert!(!left.exists(), "{}", left.display());
    let usage = &project.results("left")["1"];
    assert!(
        usage["cpuSeconds"].is_number() && usage["memoryBytes"].is_number(),
        "{usage}"
    );
    run(
        "slot",
        "--seeds 1-3 --slots 1 --no-score -- 'test {} != 2 || kill -9 $PPID'",
        1,
        "3/3 cases",
    );
    run(
        "orphans",
        "--seeds 1 --env IDS=\"$PWD/ids\" -- 'setsid sleep 600 & echo $! $$ >\"$IDS\"; kill -9 $PPID; wait'",
        1,
        "the process that kept it was killed",
    );
    let ids = project.read("ids");
    let is_gone = |id: &&str| !PathBuf::from("/proc").join(id).exists();
    assert_eq!(ids.split_whitespace().filter(is_gone).count(), 2, "{ids}");
    run(
        "head",
        "--seeds 1-99999 --json -- 'echo Score = 1' 2>said | head -n 1",
        0,
        "\"score\":1",
    );
    assert!(project.results("head").len() < 99_999);

    project.write("main.txt", "#!/bin/sh\necho Score = 6\n");
    project.write("built", b"\xcf\xfa\xed\xfe of a Mac");
    run(
        "c",
        "--seeds 1-2 --build 'cp main.txt built' -- ./built",
        0,
        "mean 6,",
    );
    run(
        "d",
        "--seeds 1 --build 'echo no such header >&2; false' -- ./built",
        1,
        "exit code 1\nno such header",
    );
    project.write("old.o", b"\x7fELF of an earlier build");
    run(
        "e",
        "--seeds 1 --send old.o --build 'test main.txt -nt old.o && cp main.txt built' -- ./built",
        0,
        "mean 6,",
    );
}
