//! The flags of `kagero batch run`, and all checks that need no cluster.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args};
use kagero_client::cluster_choice::ClusterChoice;
use kagero_io::entropy::Entropy;

use crate::bundle::Bundle;
use crate::cases::{Cases, Source, parse_seeds};
use crate::plan::{PLAN_FILE, Plan, Settings, short_hex};
use crate::score::{self, ScorePattern};

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("cases").required(true).args(["each", "seeds", "resume"])))]
pub struct RunArgs {
    /// One case for each matching file, which is its standard input
    #[arg(long, value_name = "PATTERN", num_args = 1..)]
    each: Vec<String>,
    /// One case for each number, which is its standard input
    #[arg(long, value_name = "FIRST-LAST", value_parser = parse_seeds)]
    seeds: Option<Source>,
    /// New folder for the outputs and results.jsonl
    #[arg(long, value_name = "FOLDER", required_unless_present = "resume")]
    out: Option<PathBuf>,
    /// Run the cases that have no result yet in this folder
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["out", "command", "send", "image", "score", "no_score"])]
    resume: Option<PathBuf>,
    /// With --resume, also run the failed cases again
    #[arg(long, conflicts_with_all = ["each", "seeds"])]
    pub failed: bool,
    /// Also send these files, folders or installed programs
    #[arg(long, value_name = "PATH", num_args = 1..)]
    send: Vec<PathBuf>,
    /// Take the shell, libraries and installed programs from this image, not from this machine
    #[arg(long)]
    image: Option<String>,
    /// Regular expression whose first group is the score in a line of output [default: Score = NUMBER]
    #[arg(long, value_name = "PATTERN")]
    score: Option<String>,
    /// The cases print no score; only their exit code counts
    #[arg(long, conflicts_with = "score")]
    no_score: bool,
    #[command(flatten)]
    settings: Settings,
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
        if !plan.directory.is_dir() {
            // The project was moved. The digests show whether it is this one.
            plan.directory = std::env::current_dir()?;
        }
        if let Some(pattern) = &plan.score {
            ScorePattern::new(pattern).context("--score")?;
        }
        let cases = Cases::find(&plan.cases, &plan.directory)?;
        let bundle = Bundle::pack(&plan)?;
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
        (plan.input_digest, plan.bundle_digest) = (input_digest, bundle.digest.clone());
        Ok(Prepared {
            folder,
            plan,
            cases,
            bundle,
            largest_input_bytes,
        })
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
        let pattern = self.score.as_deref().unwrap_or(score::PATTERN_DEFAULT);
        Ok(Plan {
            id: short_hex(&Entropy::from_system().bytes::<8>()),
            directory: std::env::current_dir()?,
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
        })
    }
}
