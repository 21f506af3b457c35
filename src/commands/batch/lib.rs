//! `kagero batch`: runs a local program for many cases, on a cluster or on this machine.
//!
//! A pod is a *runner*, not a case. The queue and the results stay with the command, so the cluster's state does not
//! depend on the number of cases, and a lost machine takes no result with it.
//!
//! `prepare` checks the input and packs the `bundle`. `run` keeps a Job of runners, and has one `exec` stream to each,
//! which carries the `protocol`. [`runner`] is the program in the pods, whose slots `--local` starts itself.
//!
//! `score` decides which printed score counts. `results` records each case and words its failure, and `summary` adds
//! them up. `compare` and `csv` read those results, and the `rules` say what they earn.

mod bundle;
mod cases;
mod commit;
mod compare;
mod csv;
mod pipes;
mod plan;
mod prepare;
mod protocol;
mod results;
mod rules;
mod run;
pub mod runner;
mod score;
mod seeds;
mod sheet;
mod shell;
mod summary;

use std::path::PathBuf;

use clap::{ArgMatches, Args, Subcommand};

/// The end of `--help`.
pub const EXAMPLES: &str = "Examples:
  kagero batch run --local --each 'in/*.txt' --minimize --scorer 'tools/vis {in} {out}' --keep vis.html --out runs/a -- ./solve
  kagero batch run --seeds 0-9999 --runners 100 --env HEAT=5 --out runs/b -- './gen {} | ./solve'
  kagero batch run --each 'in/*.txt' --image gcc:16 --build 'g++ -O2 -o solve main.cpp' --out runs/c -- ./solve
  kagero batch run --resume runs/b --failed
  kagero batch compare runs/a runs/c --group-by 1 --html runs/c.html
  kagero batch csv runs/a > a.csv";

/// The arguments of `kagero batch`.
#[derive(Args, Debug)]
pub struct BatchArgs {
    #[command(subcommand)]
    command: BatchCommand,
}

#[derive(Debug, Subcommand)]
enum BatchCommand {
    /// Run a program for each case, in runner pods or on this machine, and save the outputs and scores
    #[command(after_help = EXAMPLES)]
    Run(Box<prepare::RunArgs>),
    /// Show the relative scores of runs, and say which differ from the first by more than the noise
    Compare(compare::CompareArgs),
    /// Print the results of runs as CSV
    Csv {
        /// The folders of the runs
        #[arg(required = true, value_name = "RUN")]
        runs: Vec<PathBuf>,
        /// Add the columns cpuSeconds, memoryBytes and waitedSeconds
        #[arg(long)]
        usage: bool,
    },
}

/// Why the command failed.
#[derive(Debug)]
pub enum BatchError {
    /// The input is bad. Nothing was started.
    Usage(anyhow::Error),
    /// The run stopped, or cases failed.
    Failed(anyhow::Error),
}

impl BatchArgs {
    /// Decides which of the flags and variables names the cluster.
    pub fn choose_cluster(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        match (&mut self.command, matches.subcommand()) {
            (BatchCommand::Run(run), Some((_, matches))) => run.cluster.decide(matches),
            _ => Ok(()),
        }
    }

    /// Carries out the command.
    pub async fn execute(self) -> Result<(), BatchError> {
        match self.command {
            BatchCommand::Run(arguments) => {
                let prepared = arguments.prepare().map_err(BatchError::Usage)?;
                let outcome = run::execute(prepared, &arguments).await;
                outcome.map_err(BatchError::Failed)
            }
            BatchCommand::Compare(arguments) => arguments.execute().map_err(BatchError::Usage),
            BatchCommand::Csv { runs, usage } => {
                csv::print_runs(&runs, usage).map_err(BatchError::Usage)
            }
        }
    }
}
