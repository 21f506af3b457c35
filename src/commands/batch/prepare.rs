//! The flags of `kagero batch run`, and all checks that need no cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args};
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::duration;
use kagero_client::output::print_stderr;
use kagero_transport::entropy::Entropy;

use crate::bundle::{self, Bundle};
use crate::cases::{Cases, Source, parse_seeds};
use crate::commit::Commit;
use crate::plan::{PLAN_FILE, Plan, Settings, short_hex};
use crate::rules::{RuleArgs, Rules};
use crate::score::{self, ScorePattern};
use crate::sheet::{self, Best, Sheet};
use crate::{pipes, shell};

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("cases").required(true).args(["each", "seeds", "resume"])))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct RunArgs {
    /// One case for each matching file, which is its standard input
    #[arg(long, value_name = "PATTERN", num_args = 1..)]
    each: Vec<String>,
    /// One case for each number, which is its standard input: 0-9999, or 3,17,40-49
    #[arg(long, value_name = "LIST", value_parser = parse_seeds)]
    seeds: Option<Source>,
    /// New folder for the outputs and results.jsonl
    #[arg(long, value_name = "FOLDER", required_unless_present = "resume")]
    out: Option<PathBuf>,
    /// A note on what this run tries, which `compare` shows beside its Git commit
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    /// Run the cases that have no result yet in this folder
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["out", "command", "send", "image", "score", "no_score", "scorer", "build", "env", "local", "keep"])]
    resume: Option<PathBuf>,
    /// With --resume, also run the failed cases again
    #[arg(long, conflicts_with_all = ["each", "seeds"])]
    pub failed: bool,
    /// Run the cases on this machine, with its installed programs; the flags for a cluster and --image are ignored
    #[arg(long)]
    local: bool,
    /// Line for sh that prints the score, outside the solver's time and limits; {in} and {out} are the input and the answer
    #[arg(long, value_name = "LINE")]
    scorer: Option<String>,
    /// Save these files that each case or its scorer writes, such as vis.html, in kept/CASE/
    #[arg(long, value_name = "FILE", num_args = 1.., value_parser = parse_kept)]
    keep: Vec<PathBuf>,
    #[command(flatten)]
    rules: RuleArgs,
    /// Earlier runs with the best known scores; the summary then has the mean share of those, as `relative`
    #[arg(long, value_name = "RUN", num_args = 1.., conflicts_with = "no_score")]
    best: Vec<PathBuf>,
    /// Set a variable for the solver and the scorer; without a value, pass on yours
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = parse_variable)]
    env: Vec<(String, String)>,
    /// Line for sh that compiles the program, once on each runner; needs --image or --local
    #[arg(long, value_name = "LINE")]
    build: Option<String>,
    /// Also send these files, folders or installed programs
    #[arg(long, value_name = "PATH", num_args = 1..)]
    send: Vec<PathBuf>,
    /// Take the shell, libraries and installed programs from this image, not from this machine
    #[arg(long)]
    image: Option<String>,
    /// Regular expression whose first group is the score in a line of output; without --scorer, a case fails if its two outputs disagree outside of # comments [default: Score = NUMBER]
    #[arg(long, value_name = "PATTERN")]
    score: Option<String>,
    /// The cases print no score; only their exit code counts
    #[arg(long, conflicts_with = "score")]
    no_score: bool,
    #[command(flatten)]
    settings: Settings,
    /// Leave the runners for so long after the last case, for the next run with this flag and the same files
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    pub keep_runners: Option<Duration>,
    /// Stop when no runner has worked for so long; the default is longer than a cloud takes for a machine
    #[arg(long, value_name = "DURATION", default_value = "20m", value_parser = duration::parse_limit)]
    pub wait_timeout: Duration,
    /// Print each result, and at the end the summary, as a line of JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: ClusterChoice,
    /// A program and its arguments, or one quoted line for sh; {} is the seed, or the path of the input
    #[arg(last = true, required_unless_present = "resume")]
    command: Vec<String>,
}

/// A run whose input is checked. Nothing is written yet.
pub struct Prepared {
    pub folder: PathBuf,
    pub plan: Plan,
    pub cases: Cases,
    pub bundle: Bundle,
    pub largest_input_bytes: usize,
    /// Empty without `--best`.
    pub best: Best,
}

impl RunArgs {
    pub fn prepare(&self) -> anyhow::Result<Prepared> {
        let folder = self.resume.as_ref().or(self.out.as_ref());
        let folder = folder.expect("clap requires one of the flags").clone();
        let mut plan = match self.resume {
            Some(_) => Plan::read(&folder)?,
            None => self.new_plan(&folder)?,
        };
        plan.settings = self.settings.clone().or(plan.settings);
        plan.comment = self.comment.clone().or(plan.comment);
        plan.directory = plan.present_directory()?;
        if let Some(pattern) = &plan.score {
            ScorePattern::new(pattern).context("--score")?;
        }
        let cases = Cases::find(&plan.cases, &plan.directory)?;
        let bundle = Bundle::pack(&plan)?;
        let words = Vec::from_iter(bundle.command.iter().map(|word| shell::quoted(word)));
        for (name, line) in [
            ("the command", Some(&words.join(" "))),
            ("--scorer", plan.scorer.as_ref()),
            ("--build", plan.build.as_ref()),
        ] {
            let checked = line.map_or(Ok(()), |line| pipes::check(line, &plan.env));
            match checked.context(name) {
                // An older release has begun the run, and its lines cannot change.
                Err(error) if self.resume.is_some() => {
                    print_stderr(format_args!("warning: {error:#}"));
                }
                checked => checked?,
            }
        }
        let (input_digest, largest_input_bytes) = cases.survey()?;
        if self.resume.is_some() {
            let remedy = "since the run began, so its results would not belong together: restore them, or start a new run";
            ensure!(
                plan.input_digest == input_digest,
                "the inputs have changed {remedy}"
            );
            ensure!(
                plan.bundle_digest == bundle.digest,
                "the program or the files sent with it have changed {remedy}"
            );
        }
        if plan.score.is_some() && !plan.refuses_two_scores {
            print_stderr(
                "warning: an older Kagero began this run, and its results stay. Where a case printed different scores, it may have \
                 taken the solver's, unlike this release. If your cases do that, start a new run",
            );
        }
        (plan.input_digest, plan.bundle_digest) = (input_digest, bundle.digest.clone());
        let best = self.judge_by(&mut plan, &cases)?;
        Ok(Prepared {
            folder,
            plan,
            cases,
            bundle,
            largest_input_bytes,
            best,
        })
    }

    /// Settles the plan's rules, and reads the best known scores.
    fn judge_by(&self, plan: &mut Plan, cases: &Cases) -> anyhow::Result<Best> {
        if !self.best.is_empty() {
            let here = std::env::current_dir()?;
            let seen_from_plan = |run: &PathBuf| {
                let run = here.join(run);
                run.strip_prefix(&plan.directory).unwrap_or(&run).to_owned()
            };
            plan.best = self.best.iter().map(seen_from_plan).collect();
        }
        let read = |run: &PathBuf| Sheet::read(&plan.directory.join(run)).context("--best");
        let sheets = plan.best.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let mut recorded = vec![plan.rules];
        if plan.rules.direction.is_none() {
            recorded.extend(sheet::recorded_rules(&sheets));
        }
        let rules = self.rules.or(&recorded).context("--best")?;
        ensure!(
            sheets.is_empty() || rules.direction.is_some(),
            "--best needs a direction, and its runs have none: add --minimize or --maximize"
        );
        plan.rules = rules.seeing(sheet::signs(&sheets));
        if let Some(warning) = sheet::other_inputs_warning(plan, &sheets) {
            print_stderr(format_args!("warning: {warning}"));
        }
        let best = sheet::best(&sheets, plan.rules);
        ensure!(
            sheets.is_empty()
                || (0..cases.count()).any(|case| best.contains_key(&cases.name(case))),
            "--best has no valid score for any of these cases: name runs with the same --each or --seeds"
        );
        Ok(best)
    }

    fn new_plan(&self, folder: &Path) -> anyhow::Result<Plan> {
        let shown = folder.display();
        ensure!(
            !folder.join(PLAN_FILE).exists(),
            "{shown} holds a run: continue it with --resume {shown}, remove it, or choose another --out"
        );
        ensure!(
            !folder.exists() || fs::read_dir(folder).is_ok_and(|mut files| files.next().is_none()),
            "--out {shown} exists, and is no empty folder: choose another"
        );
        ensure!(
            self.build.is_none() || self.image.is_some() || self.local,
            "--build needs a compiler: name an image that has it, as in --image gcc:16, or add --local"
        );
        let pattern = self.score.as_deref().unwrap_or(score::PATTERN_DEFAULT);
        let directory = std::env::current_dir()?;
        let commit = Commit::of(&directory).unwrap_or_else(|error| {
            print_stderr(format_args!(
                "warning: the run records no commit: {error:#}"
            ));
            None
        });
        Ok(Plan {
            id: short_hex(&Entropy::from_system().bytes::<8>()),
            directory,
            cases: self
                .seeds
                .clone()
                .unwrap_or_else(|| Source::Each(self.each.clone())),
            command: self.command.clone(),
            send: self.send.clone(),
            image: self.image.clone(),
            score: (!self.no_score).then(|| pattern.to_owned()),
            bundle_digest: String::new(),
            input_digest: String::new(),
            settings: Settings::default(),
            rules: Rules::default(),
            scorer: self.scorer.clone(),
            build: self.build.clone(),
            env: self.env.iter().cloned().collect(),
            local: self.local,
            best: Vec::new(),
            searches_widely: true,
            refuses_two_scores: true,
            keep: self.keep.clone(),
            comment: None,
            commit,
        })
    }
}

fn parse_kept(text: &str) -> Result<PathBuf, &'static str> {
    if text.contains("{}") || text.contains('*') {
        return Err(
            "each case has a folder of its own: let all write the same name, and give that",
        );
    }
    let path = bundle::inside(text.as_ref()).filter(|path| path.file_name().is_some());
    path.ok_or("expected a file below the folder in which a case starts, such as vis.html")
}

fn parse_variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once('=')
        .map_or((text, None), |(name, value)| (name, Some(value)));
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        return Err("expected NAME=VALUE, with letters, digits and _ in the name".to_owned());
    }
    if ["PATH", "LD_LIBRARY_PATH", "KAGERO_CASE"].contains(&name) {
        return Err(format!(
            "the runner sets {name}; to change it, write a line for sh"
        ));
    }
    let value = value.map_or_else(|| std::env::var(name), |value| Ok(value.to_owned()));
    let value = value.map_err(|error| format!("{error}: export it, or write {name}=VALUE"))?;
    Ok((name.to_owned(), value))
}
